package spool

import (
	"slices"

	"bsmtpd/mail"
)

// WithholdVersion is the protocol version that introduced WithholdDSN.
const WithholdVersion = 26

// WithholdDSN is the command that deletes a pending DSN because its sender is forged. The failed copies have been in
// the trash since the DSN became pending. Forwarded copies are returned, as with DiscardDSN.
type WithholdDSN struct {
	Key DSNKey `cbor:"1,keyasint"`
}

// NoResult implements command.WithoutResult.
func (WithholdDSN) NoResult() {}

// FailedAddresses returns the recipients for which d reports a failure.
func (d *PendingDSN) FailedAddresses() (failed []mail.Address) {
	for _, r := range d.To {
		if r.Action == NotifyFailed {
			failed = append(failed, r.Address)
		}
	}
	return failed
}

// MarkWithheld records in a message's trash entry that its sender has not been notified about the failed recipients.
// It does nothing if the entry is gone or undecodable.
func (txn *Txn) MarkWithheld(it Item, failed []mail.Address) error {
	key := trashKey(it.Queue, it.ID)
	v, err := txn.Tx.Get(key)
	if err != nil || v == nil {
		return err
	}
	e, err := decodeTrashValue(v, it.ID, it.Queue)
	if err != nil {
		return mail.IgnoreUndecodable(err)
	}
	hasFailed := slices.ContainsFunc(failed, func(a mail.Address) bool { return slices.Contains(e.Bounced, a) })
	if !hasFailed || !e.allowedDSN(txn) {
		return nil
	}
	e.DSN = DSNWithheld
	e.Reason = truncateText(mail.ForgedNote + e.Reason)
	if err := txn.deleteTrash(key, it, e.Until); err != nil {
		return err
	}
	return txn.putTrash(e)
}
