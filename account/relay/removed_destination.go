package relay

import (
	"cmp"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// The intended mailbox of a destination is the first one that has had its address since it was added to the forward.
// While the address leads anywhere else, the destination counts as removed, and is skipped. Removing a mailbox changes no
// forward: this state is derived from the directory's former holders, and from the forward's Bindings.

// maxAliasDomains limits the alias domains that are followed to find the mailbox of a destination.
const maxAliasDomains = 4

// addressHistory describes who has and who had the address of a destination.
type addressHistory struct {
	address mail.Address // after following alias domains
	current directory.Destination
	forward *Forward                 // of that single address; may be nil
	former  []directory.FormerHolder // oldest first

	isForwarded bool // a forward other than a catch-all applies to the destination, which has no mailbox or route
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
		if f != nil && !f.isCatchAll() {
			h.isForwarded = true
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

// addressHistoryIgnoringDamage is readAddressHistory for reports and edits, which an undecodable record must not prevent.
// It looks up a itself. The history of "@domain" is empty.
func addressHistoryIgnoringDamage(dir directory.Reader, a mail.Address) (h addressHistory, err error) {
	if isDomain(a) {
		return h, nil
	}
	d, err := dir.Lookup(a)
	if err == nil || mail.IsUndecodable(err) {
		h, err = readAddressHistory(dir, a, d)
	}
	if mail.IsUndecodable(err) {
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

// lastHolder returns the newest former holder, which must exist.
func (h addressHistory) lastHolder() *directory.FormerHolder { return &h.former[len(h.former)-1] }

func (h addressHistory) belongsTo(account mail.Login) bool {
	return h.current.Account != nil && h.current.Account.Login == account
}

// RemovedDestinations returns the destinations of f whose mailbox no longer has the address.
func (f *Forward) RemovedDestinations(dir directory.Reader) (removed []mail.Address, err error) {
	for _, to := range f.To {
		h, err := addressHistoryIgnoringDamage(dir, to)
		if err != nil {
			return nil, err
		}
		state, err := f.stateOf(dir, to, h)
		if err != nil {
			return nil, err
		}
		if state.isRemoved {
			removed = append(removed, to)
		}
	}
	return removed, nil
}

// destinationState says whether a destination still leads to its intended mailbox.
type destinationState struct {
	intended  *directory.FormerHolder // nil if the present recipient is the intended one
	isRemoved bool
	isLegacy  bool // see legacyState
}

// readState returns the state of the destination to, which leads to d.
func (f *Forward) readState(dir directory.Reader, to mail.Address, d directory.Destination) (destinationState, error) {
	h, err := readAddressHistory(dir, to, d)
	if err != nil {
		return destinationState{}, err
	}
	return f.stateOf(dir, to, h)
}

// stateOf returns the state of the destination to, whose history is h.
func (f *Forward) stateOf(dir directory.Reader, to mail.Address, h addressHistory) (destinationState, error) {
	if len(h.former)+len(f.Bindings) == 0 || NormalizeAddress(to) == f.From { // the latter keeps a copy; see hasLostMailbox
		return destinationState{}, nil
	}
	intended := f.intendedMailbox(to, h)
	isLegacy, err := f.usesLegacyRule(dir, to, h, intended)
	switch {
	case err != nil:
		return destinationState{}, err
	case isLegacy:
		return f.legacyState(dir, to, h, intended)
	case intended == nil:
		return destinationState{}, nil
	}
	isBack, err := dir.IsSameMailbox(*intended, h.mailbox())
	if isBack || err != nil {
		return destinationState{}, err
	}
	return destinationState{intended: intended, isRemoved: !f.followsUser(to, h, intended.Owner)}, nil
}

// intendedMailbox returns the first mailbox that has lost a destination's address since it was added, or nil if none has.
func (f *Forward) intendedMailbox(to mail.Address, h addressHistory) *directory.FormerHolder {
	binding, isBound := f.Bindings[NormalizeAddress(to)]
	if binding.Removed != nil {
		return binding.Removed
	}
	if !isBound {
		binding.Since = f.Added
	}
	for i, holder := range h.former {
		hasNewMailbox := holder.WasRedirected && h.mailbox() != nil && h.address.Domain() == holder.Address.Domain()
		switch {
		case f.Group && holder.Owner != f.Login: // never a member
		case holder.IsLegacy() && holder.VacantAt == 0 && !hasNewMailbox: // a recipient from before finalization keeps the mail
		case holder.Until >= binding.Since, !isBound && f.wasCarriedOver(h, holder):
			return &h.former[i]
		}
	}
	return nil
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
