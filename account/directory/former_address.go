package directory

import (
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// formerHolder is a user mailbox that has lost an address. The record outlives the mailbox, because that user's mail
// may still be queued, and its DSNs must not reach the next mailbox with the address.
type formerHolder struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Created mail.Time  `cbor:"2,keyasint"` // distinguishes the mailbox from a later one with the same login
	Until   mail.Time  `cbor:"3,keyasint"`
	Owner   mail.Login `cbor:"4,keyasint"`
}

// maxFormerHolders limits the former holders that are recorded for one address.
const maxFormerHolders = 16

// formerHolders returns the former holders of an address, oldest first. An undecodable record counts as missing.
func formerHolders(r kv.Reader, address string) (holders []formerHolder, err error) {
	v, err := r.Get(joinKey(formerAddressPrefix, address))
	if v == nil || kv.Decode(v, &holders) != nil {
		return nil, err
	}
	return holders, nil
}

// ActiveAddresses returns the addresses that lead to a user mailbox, which is none once it is removed.
func (a *Account) ActiveAddresses() []mail.Address {
	if a == nil || a.Removed != 0 {
		return nil
	}
	return a.MailAddresses
}

// recordFormerAddresses records the addresses that a mailbox loses in a change from old, which may be nil, to a.
func recordFormerAddresses(tx kv.Tx, now mail.Time, old, a *Account) error {
	for _, address := range old.ActiveAddresses() {
		if slices.Contains(a.ActiveAddresses(), address) {
			continue
		}
		holders, err := formerHolders(tx, string(address))
		if err != nil {
			return err
		}
		holders = append(holders[max(len(holders)+1-maxFormerHolders, 0):], formerHolder{old.Login, old.Created, now, old.Owner})
		if err := tx.Set(joinKey(formerAddressPrefix, string(address)), kv.Encode(holders)); err != nil {
			return err
		}
	}
	return nil
}

// FormerMailbox reports whether DSNs for mail that was sent from addr at the given time belong to a user mailbox that
// has lost the address since. m is nil if that mailbox has been purged. current is the result of looking up addr.
func (r Reader) FormerMailbox(addr mail.Address, current Destination, sent mail.Time) (m *Account, found bool, err error) {
	for local := range r.Delimiters.Candidates(addr) {
		holders, err := formerHolders(r.R, local+"@"+string(addr.Domain()))
		if err != nil {
			return nil, false, err
		}
		if i := slices.IndexFunc(holders, func(h formerHolder) bool { return h.Until >= sent }); i >= 0 {
			return r.mailboxOf(holders[i], current)
		}
		if local == current.matched {
			break
		}
	}
	return nil, false, nil
}

// WasMailbox reports whether addr has lost its user mailbox, so that only the account's own mailbox could take its mail.
// current is the result of looking up addr.
func (r Reader) WasMailbox(addr mail.Address, current Destination) (bool, error) {
	if current.matched != "" || !current.InMailbox() || addr.IsOffice() {
		return false, nil
	}
	for local := range r.Delimiters.Candidates(addr) {
		holders, err := formerHolders(r.R, local+"@"+string(addr.Domain()))
		if err != nil {
			return false, err
		}
		if len(holders) > 0 {
			return holders[len(holders)-1].Owner == current.Account.Login, nil
		}
	}
	return false, nil
}

// mailboxOf returns the results of FormerMailbox for one former holder.
func (r Reader) mailboxOf(h formerHolder, current Destination) (m *Account, found bool, err error) {
	if m, err = r.Account(h.Login); err != nil {
		return nil, false, err
	}
	if m != nil && m.Created != h.Created {
		m = nil
	}
	if m != nil && m.Removed == 0 {
		return m, current.User == nil || current.User.Login != m.Login, nil
	}
	// A user who moves to another server keeps the address, and their mailbox is removed.
	hasMoved := current.Kind == Unknown || current.Account != nil && current.Account.Login == h.Owner && !current.InMailbox() && !current.Forwarded
	return m, !hasMoved, nil
}
