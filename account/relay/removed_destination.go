package relay

import (
	"cmp"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// A destination means the first mailbox that has had its address since it was added to the forward. While the address
// leads anywhere else, the destination is removed, and gets no mail. Removing a mailbox changes no forward: the rule is
// evaluated from the directory's former holders, and from the forward's Bindings.

// maxAliasDomains limits the alias domains that are followed to find the mailbox of a destination.
const maxAliasDomains = 4

// addressHistory describes who has and who had the address of a destination.
type addressHistory struct {
	address mail.Address // after following alias domains
	current directory.Destination
	forward *Forward                 // of that single address; may be nil
	former  []directory.FormerHolder // oldest first
}

// readAddressHistory returns the history of the address a, which leads to d.
func readAddressHistory(dir directory.Reader, a mail.Address, d directory.Destination) (addressHistory, error) {
	h := addressHistory{address: a, current: d}
	x := expander{dir: dir, state: Reader{dir.R}}
	for range maxAliasDomains + 1 {
		former, err := dir.FormerHolders(h.address, h.current)
		if err != nil {
			return h, err
		}
		h.former = append(h.former, former...)
		if h.current.Kind != directory.Customer || h.current.IsKnown() {
			break
		}
		f, err := x.lookupForward(h.address, h.current)
		if err != nil {
			return h, err
		}
		if f != nil && !isDomain(f.From) {
			h.forward = f
		}
		if f == nil || !f.isDomainAlias() {
			break
		}
		h.address = f.Targets(h.address)[0]
		if h.current, err = dir.Lookup(h.address); err != nil {
			return h, err
		}
	}
	slices.SortStableFunc(h.former, func(a, b directory.FormerHolder) int { return cmp.Compare(a.Until, b.Until) })
	return h, nil
}

// lookupAddressHistory is readAddressHistory for reports and edits, which an undecodable record must not prevent. The
// history of "@domain" is empty.
func lookupAddressHistory(dir directory.Reader, a mail.Address) (h addressHistory, err error) {
	if isDomain(a) {
		return h, nil
	}
	d, err := dir.Lookup(a)
	if err == nil || isDecodeError(err) {
		h, err = readAddressHistory(dir, a, d)
	}
	if isDecodeError(err) {
		return h, nil
	}
	return h, err
}

// mailbox returns the mailbox that has the address as its own, or nil if there is none.
func (h addressHistory) mailbox() *directory.Account {
	if h.current.Kind == directory.Mailbox {
		return h.current.Holder()
	}
	return h.current.User
}

func (h addressHistory) belongsTo(account mail.Login) bool {
	return h.current.Account != nil && h.current.Account.Login == account
}

// RemovedDestinations returns the destinations of f whose mailbox no longer has the address.
func (f *Forward) RemovedDestinations(dir directory.Reader) (removed []mail.Address, err error) {
	for _, to := range f.To {
		h, err := lookupAddressHistory(dir, to)
		if err != nil {
			return nil, err
		}
		_, isRemoved, err := f.evaluate(dir, to, h)
		if err != nil {
			return nil, err
		}
		if isRemoved {
			removed = append(removed, to)
		}
	}
	return removed, nil
}

// isRemoved reports whether the destination to, which leads to d, is removed.
func (f *Forward) isRemoved(dir directory.Reader, to mail.Address, d directory.Destination) (bool, error) {
	h, err := readAddressHistory(dir, to, d)
	if err != nil {
		return false, err
	}
	_, removed, err := f.evaluate(dir, to, h)
	return removed, err
}

// evaluate returns the former holder that a destination means, or nil if it means the present recipient, and whether
// the destination is removed.
func (f *Forward) evaluate(dir directory.Reader, to mail.Address, h addressHistory) (*directory.FormerHolder, bool, error) {
	if len(h.former)+len(f.Bindings) == 0 || NormalizeAddress(to) == f.From { // the latter keeps a copy; see hasLostMailbox
		return nil, false, nil
	}
	meant, err := f.formerHolder(dir, to, h)
	if meant == nil || err != nil {
		return nil, false, err
	}
	isBack, err := dir.IsSameMailbox(*meant, h.mailbox())
	if isBack || err != nil {
		return nil, false, err
	}
	return meant, !f.followsUser(to, h, meant.Owner), nil
}

// formerHolder returns the first mailbox that has lost a destination's address since it was added, or nil if none has.
func (f *Forward) formerHolder(dir directory.Reader, to mail.Address, h addressHistory) (*directory.FormerHolder, error) {
	binding, isBound := f.Bindings[NormalizeAddress(to)]
	if binding.Removed != nil {
		return binding.Removed, nil
	}
	if !isBound {
		binding.Since = f.Added
	}
	var previous, first *directory.FormerHolder
	for i, holder := range h.former {
		switch {
		case f.Group && holder.Owner != f.Login: // never a member
		case holder.Until < binding.Since:
			previous = &h.former[i]
		case first == nil:
			first = &h.former[i]
		}
	}
	if isBound || previous == nil {
		return first, nil
	}
	carriedOver, err := f.wasCarriedOver(dir, h, previous, first)
	if carriedOver {
		return previous, err
	}
	return first, err
}

// wasCarriedOver reports whether a destination without a Binding still means the mailbox previous, which lost the address
// before f.Added. Any edit renews that time, so this is assumed of a member whose address was then unassigned. next is the
// following former holder, if any.
func (f *Forward) wasCarriedOver(dir directory.Reader, h addressHistory, previous, next *directory.FormerHolder) (bool, error) {
	hasMembers := f.Group || len(f.To) > 1
	isRelated := previous.Owner == f.Login || h.belongsTo(previous.Owner)
	wasElsewhere := h.current.Account != nil && h.current.Account.MovedIn > previous.Until
	switch {
	case !hasMembers, !isRelated, wasElsewhere:
		return false, nil
	case previous.Reassigned != 0:
		return previous.Reassigned > f.Added, nil
	case next != nil:
		return next.Created > f.Added, nil
	case h.mailbox() != nil:
		state, err := dir.RestoreState(h.mailbox())
		return state.Customer > f.Added, err
	}
	return h.forward == nil && !h.current.IsAssigned(), nil
}

// followsUser reports whether a destination stays in effect without its mailbox in the account owner, because the user
// has presumably moved to another server, or because the address is a role that must always work.
func (f *Forward) followsUser(to mail.Address, h addressHistory, owner mail.Login) bool {
	isRedirected := h.forward != nil && !h.forward.KeepCopy
	switch {
	case h.current.Kind == directory.Unknown:
		return f.Bindings[NormalizeAddress(to)].Removed == nil
	case h.address.IsOffice():
		return h.belongsTo(owner) || h.current.Kind == directory.Mailbox
	case !h.belongsTo(owner), h.current.InMailbox(), isRedirected:
		return false
	}
	return !f.Group || h.current.Route != nil
}
