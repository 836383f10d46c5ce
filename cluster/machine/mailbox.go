package machine

import (
	"fmt"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// What joins the spool, the directory and the folders of customers who collect their mail.

// changed is told by the spool of each message that comes, changes or goes.
func (m *moves) changed(it spool.Item, msg *spool.Message) error {
	return folders.OnMessageChange(&m.Txn, it, msg)
}

// folderIndex implements spool.FolderIndex.
type folderIndex struct{ m *moves }

func (x folderIndex) Placements(msg *spool.Message) ([]spool.Placement, error) {
	return folders.Placements(x.m.Tx, msg)
}

func (x folderIndex) RestorePlacements(it spool.Item, saved []spool.Placement, deleted bool) error {
	created, err := x.m.created(it.Queue.Login())
	if err != nil {
		return err
	}
	return folders.RestorePlacements(&x.m.Txn, it, created, saved, deleted)
}

// lent is asked by the spool before a push begins.
func (m *moves) lent(q spool.QueueName) (mail.Time, error) { return folders.LeasedUntil(m.Tx, q) }

// created is when an account was; mail.NotFound: there is none.
func (m *moves) created(login mail.Login) (mail.Time, error) {
	made, err := m.made(login)
	if err == nil && made == 0 {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("there is no account %s", login))
	}
	return made, err
}

func applySort(m *moves, c folders.Index) (bool, error) {
	made, err := m.created(c.Login)
	if err != nil {
		return false, err
	}
	return c.Apply(&m.Txn, made)
}

func applyBorrow(m *moves, c folders.AcquireLease) (folders.LeaseResult, error) {
	if _, err := m.created(c.Login); err != nil {
		return folders.LeaseResult{}, err
	}
	return c.Apply(&m.Txn)
}

// applyTransfer lets who is full move mail all the same: that is how mail programs delete it.
func applyTransfer(m *moves, c folders.Transfer) (folders.EditResult, error) {
	if c.Move {
		m.chargeAnyway()
	}
	return c.Apply(&m.Txn)
}
