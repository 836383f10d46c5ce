package directory

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// mailboxTotalsVersion is the first protocol version that stores MailboxTotals.
const mailboxTotalsVersion = 25

// MailboxTotals sums up an account's user mailboxes. The record is a cache: writing a mailbox creates it, and code
// that cannot keep it exact deletes it.
type MailboxTotals struct {
	Records int       `cbor:"1,keyasint"` // including the removed mailboxes
	Used    Allowance `cbor:"2,keyasint"` // without the removed mailboxes
}

func (t *MailboxTotals) add(a *Account, sign int) {
	t.Records += sign
	if a.Removed == 0 {
		t.Used.Mailboxes += sign
		t.Used.Space += int64(sign) * a.Quota
	}
}

func mailboxTotalsKey(owner mail.Login) []byte { return loginPrefix(mailboxTotalsPrefix, owner) }

// MailboxTotals returns the totals of an account. It reads the mailboxes only if no totals are stored.
func (r Reader) MailboxTotals(owner mail.Login) (MailboxTotals, error) {
	totals, found, err := storedMailboxTotals(r.R, owner)
	if found || err != nil {
		return totals, err
	}
	return r.countMailboxes(owner)
}

// storedMailboxTotals treats an undecodable record as missing.
func storedMailboxTotals(r kv.Reader, owner mail.Login) (totals MailboxTotals, found bool, err error) {
	v, err := r.Get(mailboxTotalsKey(owner))
	if v == nil || kv.Decode(v, &totals) != nil {
		return MailboxTotals{}, false, err
	}
	return totals, true, nil
}

// countMailboxes computes an account's totals from its decodable mailboxes.
func (r Reader) countMailboxes(owner mail.Login) (totals MailboxTotals, err error) {
	for m := range r.MailboxesOf(owner, &err) {
		totals.add(&m, 1)
	}
	return totals, mail.IgnoreUndecodable(err)
}

// ensureMailboxTotals stores an account's totals if they are missing.
func ensureMailboxTotals(tx kv.Tx, owner mail.Login) error {
	_, found, err := storedMailboxTotals(tx, owner)
	if found || err != nil {
		return err
	}
	totals, err := Reader{R: tx}.countMailboxes(owner)
	if err != nil {
		return err
	}
	return tx.Set(mailboxTotalsKey(owner), kv.Encode(totals))
}

// updateMailboxTotals applies a change from old to a to the stored totals. Either may be empty.
func updateMailboxTotals(tx kv.Tx, old, a *Account) error {
	if err := addToMailboxTotals(tx, a, 1); err != nil { // first, because totals that reach zero are deleted
		return err
	}
	return addToMailboxTotals(tx, old, -1)
}

func addToMailboxTotals(tx kv.Tx, m *Account, sign int) error {
	if !m.IsMailbox() {
		return nil
	}
	totals, found, err := storedMailboxTotals(tx, m.Owner)
	if !found {
		return err
	}
	totals.add(m, sign)
	if totals.Records == 0 {
		return tx.Delete(mailboxTotalsKey(m.Owner))
	}
	return tx.Set(mailboxTotalsKey(m.Owner), kv.Encode(totals))
}
