package relay

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// A user mailbox has its user's forward, which is stored under the mailbox's login, and the forwards of its addresses,
// which are stored under the account's. If one of the latter keeps a copy, its destinations outside the account are its
// outside copies. They belong to the first mailbox that has had the address since the forward was set. They stop while
// that mailbox is disabled, and while it does not have the address, which makes them orphaned.
//
// The stored forward does not change. Only this cluster knows an address's former holders, so orphaned copies must be
// omitted from a forward that leaves it.

// AddressForwards returns the account's forwards of the addresses that lead to the user mailbox m, with or without a
// tag, but without another mailbox's copies. For a removed mailbox, it returns the forwards that kept a copy there. It
// skips undecodable records.
func AddressForwards(dir directory.Reader, m *directory.Account) ([]Forward, error) {
	var forwards []Forward
	for _, address := range m.MailAddresses {
		var err error
		candidates := slices.Collect(Reader{dir.R}.forwardsStartingWith(m.Owner, address.Local(), &err))
		if err != nil && !mail.IsUndecodable(err) {
			return nil, err
		}
		for _, f := range candidates {
			if f.Group || slices.ContainsFunc(forwards, func(other Forward) bool { return other.From == f.From }) {
				continue
			}
			part, err := f.ofMailbox(dir, m)
			if err != nil && !mail.IsUndecodable(err) {
				return nil, err
			}
			if part != nil {
				forwards = append(forwards, *part)
			}
		}
	}
	return forwards, nil
}

// ofMailbox returns the part of f that belongs to the user mailbox m, or nil if none does.
func (f *Forward) ofMailbox(dir directory.Reader, m *directory.Account) (*Forward, error) {
	d, err := dir.Lookup(f.From)
	if err != nil {
		return nil, err
	}
	if d.User != nil && d.User.Login == m.Login {
		return f.WithoutOrphans(dir)
	}
	former, err := f.formerMailbox(dir, d)
	if former != m.Login {
		return nil, err
	}
	return f, err
}

// keepsAddressCopy reports whether f is the forward of a single address, and keeps a copy.
func (f *Forward) keepsAddressCopy() bool { return f.KeepCopy && f.From != "" && !isDomain(f.From) }

// formerMailbox returns the mailbox that owns the outside copies of f if they are orphaned, and otherwise "". f's
// address leads to d.
func (f *Forward) formerMailbox(dir directory.Reader, d directory.Destination) (mail.Login, error) {
	if !f.keepsAddressCopy() {
		return "", nil
	}
	return dir.FormerHolderSince(f.Login, f.From, d, f.Added)
}

// WithoutCopies returns f without its outside copies, or nil if no destination is left.
func (f *Forward) WithoutCopies(dir directory.Reader) (*Forward, error) {
	if !f.keepsAddressCopy() {
		return f, nil
	}
	rest := *f
	rest.To = nil
	for _, to := range f.To {
		d, err := dir.Lookup(to)
		if err != nil && !mail.IsUndecodable(err) {
			return nil, err
		}
		if d.Account != nil && d.Account.Login == f.Login {
			rest.To = append(rest.To, to)
		}
	}
	if len(rest.To) == 0 {
		return nil, nil
	}
	return &rest, nil
}

// WithoutOrphans returns f without its orphaned copies, or nil if no destination is left.
func (f *Forward) WithoutOrphans(dir directory.Reader) (*Forward, error) {
	if !f.keepsAddressCopy() {
		return f, nil
	}
	d, err := dir.Lookup(f.From)
	if err != nil && !mail.IsUndecodable(err) {
		return nil, err
	}
	if former, err := f.formerMailbox(dir, d); former == "" || err != nil {
		return f, err
	}
	return f.WithoutCopies(dir)
}

// ForExport returns the forward that has the effect of f in another cluster, or nil if no destination is left. It has no
// orphaned copies, and keeps no copy for a mailbox that has lost the address. It keeps its removed destinations only if it
// may have bindings.
func (f *Forward) ForExport(dir directory.Reader, withBindings bool) (*Forward, error) {
	rest, err := f.withoutHistory(dir, withBindings)
	if rest == nil {
		return nil, err
	}
	rest, err = rest.WithoutOrphans(dir)
	if err != nil || rest == nil || !f.keepsAddressCopy() {
		return rest, err
	}
	d, err := dir.Lookup(f.From)
	if err != nil && !mail.IsUndecodable(err) {
		return nil, err
	}
	removed, err := f.hasLostMailbox(dir, f.From, d)
	exported := *rest
	exported.KeepCopy = !removed
	return &exported, err
}

// MissingFrom returns the destinations of f that other, which may be nil, lacks.
func (f *Forward) MissingFrom(other *Forward) (missing []mail.Address) {
	for _, to := range f.To {
		if other == nil || !slices.Contains(other.To, to) {
			missing = append(missing, to)
		}
	}
	return missing
}

// checkOrphans returns an error if replacing old, which may be nil, with updated would restart an orphaned copy.
func checkOrphans(dir directory.Reader, old, updated *Forward) error {
	if old == nil || updated.SameSettings(old) {
		return nil
	}
	rest, err := old.WithoutOrphans(dir)
	if err != nil {
		return err
	}
	for _, to := range old.MissingFrom(rest) {
		if slices.Contains(updated.To, to) {
			return mail.Failf(mail.Conflict, "the copies to %s stopped when %s left its mailbox; "+
				"omit that destination, or remove the forward first to restart them", to, old.From)
		}
	}
	return nil
}

// InEffect returns the part of an address's forward that applies while the address leads to d, or nil if none does.
// f may be nil.
func (f *Forward) InEffect(dir directory.Reader, d directory.Destination) (*Forward, error) {
	switch {
	case f == nil:
		return nil, nil
	case d.User != nil && f.Group: // its address is a tagged form of a mailbox that was imported or restored later
		return nil, nil
	case d.User != nil && d.User.Inactive != "":
		return f.WithoutCopies(dir)
	}
	if former, err := f.formerMailbox(dir, d); former == "" || err != nil {
		return f, err
	}
	return f.WithoutCopies(dir)
}
