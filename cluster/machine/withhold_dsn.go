package machine

import "bsmtpd/spool"

// withholdDSN deletes the pending DSN for a forged sender, and records the reason in the trash and the history.
func withholdDSN(tx *txn, c spool.WithholdDSN) error {
	dsn, err := spool.Reader{R: tx.Tx}.PendingDSN(c.Key)
	if err != nil {
		return err
	}
	if err := (spool.DiscardDSN{Key: c.Key}).Apply(&tx.Txn); err != nil || dsn == nil {
		return err
	}
	login := c.Key.Queue.Login()
	state, err := tx.moveState(login)
	if err != nil || state.IsFrozen() { // a move copies the trash and the history, but not the pending DSNs
		return err
	}
	failed := dsn.FailedAddresses()
	if err := tx.MarkWithheld(spool.Item{Queue: c.Key.Queue, ID: c.Key.ID}, failed); err != nil {
		return err
	}
	return tx.history.MarkWithheld(login, c.Key.ID, failed)
}
