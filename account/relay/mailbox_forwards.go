package relay

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A user mailbox has its user's forward, which is stored under the mailbox's login, and the forwards of its addresses,
// which are stored under the account's. If one of the latter keeps a copy, its destinations outside the account's
// domains are its outside copies. They stop while the mailbox is disabled. While it is removed, they are stored under
// its login, where no expansion reads them, so they are recovered or purged with the mailbox.

// DetachVersion is the first protocol version in which outside copies are removed with their mailbox.
const DetachVersion = 24

// AddressForwards returns the account's forwards of the addresses that lead to the user mailbox m, with or without a
// tag. It skips undecodable records.
func AddressForwards(dir directory.Reader, m *directory.Account) ([]Forward, error) {
	var forwards []Forward
	for _, address := range m.ActiveAddresses() {
		var err error
		candidates := slices.Collect(Reader{dir.R}.forwardsStartingWith(m.Owner, address.Local(), &err))
		if err != nil && !isDecodeError(err) {
			return nil, err
		}
		for _, f := range candidates {
			if f.Group || slices.ContainsFunc(forwards, func(other Forward) bool { return other.From == f.From }) {
				continue
			}
			found, err := leadsTo(dir, f.From, m.Login)
			if err != nil {
				return nil, err
			}
			if found {
				forwards = append(forwards, f)
			}
		}
	}
	return forwards, nil
}

// leadsTo reports whether an address belongs to a user mailbox. It is false if a record is undecodable.
func leadsTo(dir directory.Reader, address mail.Address, mailbox mail.Login) (bool, error) {
	d, err := dir.Lookup(address)
	if isDecodeError(err) {
		return false, nil
	}
	return d.User != nil && d.User.Login == mailbox, err
}

// splitCopies separates the outside copies of f from its other destinations.
func (f *Forward) splitCopies(dir directory.Reader) (outside, others []mail.Address, err error) {
	if !f.KeepCopy {
		return nil, f.To, nil
	}
	for _, to := range f.To {
		d, err := dir.DomainFor(to.Domain())
		if err != nil && !isDecodeError(err) {
			return nil, nil, err
		}
		if d != nil && d.Login == f.Login {
			others = append(others, to)
		} else {
			outside = append(outside, to)
		}
	}
	return outside, others, nil
}

// InEffect returns the part of an address's forward that applies while the address leads to d, or nil if none does.
// f may be nil.
func (f *Forward) InEffect(dir directory.Reader, d directory.Destination) (*Forward, error) {
	switch {
	case f == nil || d.User == nil:
		return f, nil
	case f.Group: // its address is a tagged form of a mailbox that was added later
		return nil, nil
	case d.User.Inactive == "":
		return f, nil
	}
	_, others, err := f.splitCopies(dir)
	if len(others) == 0 {
		return nil, err
	}
	rest := *f
	rest.To = others
	return &rest, nil
}

// DetachCopies moves the outside copies of f to a mailbox that has lost f's address, and returns them. It does nothing
// while the mailbox has the address.
func DetachCopies(tx kv.Tx, mailbox mail.Login, f Forward) ([]mail.Address, error) {
	dir := directory.Reader{R: tx}
	if has, err := leadsTo(dir, f.From, mailbox); has || err != nil {
		return nil, err
	}
	outside, others, err := f.splitCopies(dir)
	if len(outside) == 0 {
		return nil, err
	}
	f.To = outside
	if err := tx.Set(forwardKey(mailbox, f.From), kv.Encode(f)); err != nil {
		return nil, err
	}
	if len(others) == 0 {
		return outside, tx.Delete(forwardKey(f.Login, f.From))
	}
	f.To = others
	return outside, tx.Set(forwardKey(f.Login, f.From), kv.Encode(f))
}

// ReattachCopies reverses DetachCopies for a mailbox that is not removed, and returns the resulting forwards. It
// discards the copies of an address that the mailbox has lost, or whose forward has been set since.
func ReattachCopies(tx kv.Tx, m *directory.Account) (restored []Forward, err error) {
	stored := slices.Collect(Reader{tx}.Forwards(m.Login, &err))
	if err != nil && !isDecodeError(err) {
		return nil, err
	}
	for _, f := range stored {
		if f.From == "" {
			continue
		}
		if err := tx.Delete(forwardKey(m.Login, f.From)); err != nil {
			return nil, err
		}
		has, err := leadsTo(directory.Reader{R: tx}, f.From, m.Login)
		if err != nil {
			return nil, err
		}
		rest, err := Reader{tx}.forward(m.Owner, f.From)
		if err != nil && !isDecodeError(err) {
			return nil, err
		}
		replaced := rest != nil && rest.Added != f.Added
		if !has || replaced {
			continue
		}
		if rest != nil {
			f.To = append(rest.To, f.To...)
		}
		if err := tx.Set(forwardKey(m.Owner, f.From), kv.Encode(f)); err != nil {
			return nil, err
		}
		restored = append(restored, f)
	}
	return restored, nil
}
