package machine

import (
	"strings"

	"cmp"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// This file connects the spool, the directory and the folders of customers who fetch their mail.

// onMessageChange updates the folders. The spool calls it whenever a message is added, changed or removed.
func (tx *txn) onMessageChange(it spool.Item, msg *spool.Message) error {
	return folders.OnMessageChange(&tx.Txn, it, msg)
}

// folderIndex implements spool.FolderIndex.
type folderIndex struct{ tx *txn }

func (x folderIndex) Placements(msg *spool.Message) ([]spool.Placement, error) {
	return folders.Placements(&x.tx.Txn, msg)
}

func (x folderIndex) RestorePlacements(it spool.Item, saved []spool.Placement, deleted bool) error {
	created, err := x.tx.requireAccount(it.Queue.Login())
	if err != nil {
		return err
	}
	return folders.RestorePlacements(&x.tx.Txn, it, created, saved, deleted)
}

// leasedUntil returns when the POP3 lease on q expires, or until when a move blocks q. The spool calls it before a
// push starts.
func (tx *txn) leasedUntil(q spool.QueueName) (mail.Time, error) {
	if until, err := tx.blockedByMove(q.Login()); err != nil || until != 0 {
		return until, err
	}
	return folders.LeasedUntil(tx.Tx, q)
}

// requireAccount returns the creation time of an account, or a mail.NotFound error if the account does not exist.
func (tx *txn) requireAccount(login mail.Login) (mail.Time, error) {
	created, err := tx.accountCreated(login)
	if err == nil && created == 0 {
		err = mail.Failf(mail.NotFound, "there is no account %s", login)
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
	if until, err := tx.blockedByMove(c.Login); err != nil || until != 0 {
		return folders.LeaseResult{}, cmp.Or(err, directory.MoveClosed.Err(c.Login))
	}
	if _, err := tx.requireAccount(c.Login); err != nil {
		return folders.LeaseResult{}, err
	}
	return c.Apply(&tx.Txn)
}

// applyTransfer copies or moves messages between folders. A move is allowed even if the account is over quota,
// because mail clients delete messages by moving them.
func applyTransfer(tx *txn, c folders.Transfer) (folders.EditResult, error) {
	if c.Move {
		tx.allowOverQuota()
	}
	return c.Apply(&tx.Txn)
}

func startImport(tx *txn, c folders.StartImport) (int, error) {
	source, err := c.Apply(&tx.Txn)
	if err == nil {
		err = tx.audit(c.By, "mailbox import", "account/"+string(c.Login), auditJSON(map[string]any{"source": c.Source.Path}), "")
	}
	return source, err
}

func startExport(tx *txn, c folders.StartExport) error {
	if err := c.Check(); err != nil {
		return err
	}
	if c.Selection != "" {
		return tx.audit(c.By, "queue export", c.Selection+" to "+c.Path, strings.Join(c.Queues, "\n"), c.Reason)
	}
	return tx.audit(c.By, "mailbox export", "account/"+string(c.Login), auditJSON(map[string]any{"destination": c.Path}), "")
}
