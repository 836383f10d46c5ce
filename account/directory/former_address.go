package directory

import (
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// formerAddress names the last user mailbox that has lost an address. It outlives the mailbox, because that user's mail
// may still be queued, and its DSNs must not reach the next user of the address.
type formerAddress struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Created mail.Time  `cbor:"2,keyasint"` // distinguishes the mailbox from a later one with the same login
	Until   mail.Time  `cbor:"3,keyasint"`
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
		if err := tx.Set(joinKey(formerAddressPrefix, string(address)), kv.Encode(formerAddress{old.Login, old.Created, now})); err != nil {
			return err
		}
	}
	return nil
}

// FormerMailbox reports whether a user mailbox has lost addr since the given time, and returns it unless it has been
// purged. current is the result of looking up addr. A mailbox that has the address again does not count.
func (r Reader) FormerMailbox(addr mail.Address, current Destination, since mail.Time) (m *Account, found bool, err error) {
	for local := range r.Delimiters.Candidates(addr) {
		v, err := r.R.Get(joinKey(formerAddressPrefix, local+"@"+string(addr.Domain())))
		if err != nil {
			return nil, false, err
		}
		var former formerAddress
		if v != nil && kv.Decode(v, &former) == nil && former.Until >= since {
			if m, err = r.Account(former.Login); m == nil || m.Created != former.Created {
				return nil, true, ignoreUndecodable(err)
			}
			return m, current.User == nil || current.User.Login != m.Login, nil
		}
		if local == current.matched {
			break
		}
	}
	return nil, false, nil
}
