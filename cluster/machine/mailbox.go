package machine

import (
	"fmt"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// What joins the spool, the directory and the folders of customers who collect their mail.

// onMessageChange is told by the spool of each message that comes, changes or goes.
func (tx *txn) onMessageChange(it spool.Item, msg *spool.Message) error {
	return folders.OnMessageChange(&tx.Txn, it, msg)
}

// folderIndex implements spool.FolderIndex.
type folderIndex struct{ tx *txn }

func (x folderIndex) Placements(msg *spool.Message) ([]spool.Placement, error) {
	return folders.Placements(x.tx.Tx, msg)
}

func (x folderIndex) RestorePlacements(it spool.Item, saved []spool.Placement, deleted bool) error {
	created, err := x.tx.requireAccount(it.Queue.Login())
	if err != nil {
		return err
	}
	return folders.RestorePlacements(&x.tx.Txn, it, created, saved, deleted)
}

// leasedUntil is asked by the spool before a push begins.
func (tx *txn) leasedUntil(q spool.QueueName) (mail.Time, error) {
	return folders.LeasedUntil(tx.Tx, q)
}

// requireAccount is when an account was; mail.NotFound: there is none.
func (tx *txn) requireAccount(login mail.Login) (mail.Time, error) {
	created, err := tx.accountCreated(login)
	if err == nil && created == 0 {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("there is no account %s", login))
	}
	return created, err
}

func indexFolders(tx *txn, c folders.Index) (bool, error) {
	created, err := tx.requireAccount(c.Login)
	if err != nil {
		return false, err
	}
	return c.Apply(&tx.Txn, created)
}

func acquireLease(tx *txn, c folders.AcquireLease) (folders.LeaseResult, error) {
	if _, err := tx.requireAccount(c.Login); err != nil {
		return folders.LeaseResult{}, err
	}
	return c.Apply(&tx.Txn)
}

// applyTransfer lets who is full move mail all the same: that is how mail programs delete it.
func applyTransfer(tx *txn, c folders.Transfer) (folders.EditResult, error) {
	if c.Move {
		tx.allowOverQuota()
	}
	return c.Apply(&tx.Txn)
}
