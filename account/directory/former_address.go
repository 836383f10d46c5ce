package directory

import (
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// FormerHolder is a mailbox that has lost an address. The record outlives the mailbox, because that user's mail
// may still be queued, and its DSNs must not reach the next mailbox with the address.
type FormerHolder struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Created mail.Time  `cbor:"2,keyasint"` // distinguishes the mailbox from a later one with the same login
	Until   mail.Time  `cbor:"3,keyasint"`
	Owner   mail.Login `cbor:"4,keyasint"`

	// StopsForwards is set since protocol version 24. Before that, editing a forward did not renew its time, so a
	// forward that seems older than Until may serve the address's present user.
	StopsForwards bool `cbor:"5,keyasint,omitempty"`

	// Identity is the mailbox's RestoreState.Customer, which a restore preserves. It is set since ReassignmentVersion.
	Identity mail.Time `cbor:"6,keyasint,omitempty"`

	// VacantAt is when ReassignmentVersion was activated, if the address had no new recipient at that time.
	VacantAt mail.Time `cbor:"7,keyasint,omitempty"`

	// WasRedirected means that the address had a new recipient at that time, but no mailbox. An example is a forward.
	WasRedirected bool `cbor:"8,keyasint,omitempty"`

	Address mail.Address `cbor:"-"` // set by Reader.FormerHolders
}

// IsLegacy reports whether the mailbox lost the address before ReassignmentVersion.
func (h FormerHolder) IsLegacy() bool { return h.Identity == 0 }

// maxFormerHolders limits the former holders that are recorded for one address.
const maxFormerHolders = 16

// formerHolders returns the former holders of an address, oldest first. An undecodable record counts as missing.
func formerHolders(r kv.Reader, address string) (holders []FormerHolder, err error) {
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

// FormerMailbox reports whether DSNs for mail that was sent from addr at the given time belong to a user mailbox that
// has lost the address since. m is nil if that mailbox has been purged. current is the result of looking up addr.
func (r Reader) FormerMailbox(addr mail.Address, current Destination, sent mail.Time) (m *Account, found bool, err error) {
	for local := range r.Delimiters.Candidates(addr) {
		holders, err := formerHolders(r.R, local+"@"+string(addr.Domain()))
		if err != nil {
			return nil, false, err
		}
		if i := slices.IndexFunc(holders, func(h FormerHolder) bool { return h.Until >= sent }); i >= 0 {
			return r.mailboxOf(holders[i], current)
		}
		if local == current.matched {
			break
		}
	}
	return nil, false, nil
}

// MailboxLostAt returns when addr last lost a user mailbox of its account. It returns 0 if that never happened, or if
// the address is in the directory again. current is the result of looking up addr. Only a loss that stops forwards counts.
func (r Reader) MailboxLostAt(addr mail.Address, current Destination) (mail.Time, error) {
	if current.matched != "" || current.Account == nil || addr.IsOffice() {
		return 0, nil
	}
	for local := range r.Delimiters.Candidates(addr) {
		holders, err := formerHolders(r.R, local+"@"+string(addr.Domain()))
		if err != nil {
			return 0, err
		}
		if n := len(holders); n > 0 && holders[n-1].StopsForwards && holders[n-1].Owner == current.Account.Login {
			return holders[n-1].Until, nil
		}
	}
	return 0, nil
}

// mailboxOf returns the results of FormerMailbox for one former holder.
func (r Reader) mailboxOf(h FormerHolder, current Destination) (m *Account, found bool, err error) {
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

// FormerHolderSince returns the first of an account's user mailboxes that has lost addr since the given time. It
// returns "" if there is none, or if that mailbox has the address again. current is the result of looking up addr.
// Only a loss that stops forwards counts.
func (r Reader) FormerHolderSince(owner mail.Login, addr mail.Address, current Destination, since mail.Time) (mail.Login, error) {
	for local := range current.Candidates(addr) {
		holders, err := formerHolders(r.R, local+"@"+string(addr.Domain()))
		if err != nil {
			return "", err
		}
		i := slices.IndexFunc(holders, func(h FormerHolder) bool { return h.StopsForwards && h.Owner == owner && h.Until >= since })
		if i < 0 {
			continue
		}
		isBack, err := r.IsSameMailbox(holders[i], current.User)
		if isBack {
			return "", err
		}
		return holders[i].Login, err
	}
	return "", nil
}

// IsSameMailbox reports whether m, which may be nil, is the mailbox h or has been restored from it.
func (r Reader) IsSameMailbox(h FormerHolder, m *Account) (bool, error) {
	if m == nil || m.Login != h.Login {
		return false, nil
	}
	state, err := r.RestoreState(m) // a restored mailbox has a new creation time
	if h.IsLegacy() {
		return state.Customer <= h.Created, err
	}
	return state.Customer == h.Identity, err
}

// FormerHolders returns the mailboxes of any account that have lost addr, with or without its tags, in no particular
// order. current is the result of looking up addr. Only a loss that stops forwards counts.
func (r Reader) FormerHolders(addr mail.Address, current Destination) ([]FormerHolder, error) {
	domain := addr.Domain()
	if slices.Contains(r.ProviderDomains, domain) {
		domain = "" // see heldAddresses
	}
	var all []FormerHolder
	for local := range current.Candidates(addr) {
		address := local + "@" + string(domain)
		holders, err := formerHolders(r.R, address)
		if err != nil {
			return nil, err
		}
		for _, h := range holders {
			h.Address = mail.Address(address)
			all = append(all, h)
		}
	}
	return slices.DeleteFunc(all, func(h FormerHolder) bool { return !h.StopsForwards }), nil
}
