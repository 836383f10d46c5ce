package relay

import (
	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// This file handles the addresses that a mailbox lost before BindingVersion. They keep the rule of protocol version 24,
// which only keeps a removed member's mail from a catch-all. The exception is an address that was vacant at finalization,
// and has been reassigned since, or that has been given to a mailbox since. Neither an upgrade nor its finalization
// therefore changes where mail goes.

// MarkVacantAddresses records which addresses of former mailboxes have no new recipient when BindingVersion is activated.
func MarkVacantAddresses(tx kv.Tx, now mail.Time) error {
	return directory.MarkVacantAddresses(tx, now, func(h directory.FormerHolder) (bool, error) { return isVacant(tx, h) })
}

// isVacant reports whether exactly the address that h lost has no new recipient: a mailbox, route, list entry, forward or
// other account. An undecodable record counts as a recipient. The state machine calls it, so it ignores tags.
func isVacant(r kv.Reader, h directory.FormerHolder) (bool, error) {
	d, err := directory.Reader{R: r}.Lookup(h.Address)
	var f *Forward
	if err == nil {
		f, err = Reader{r}.forward(h.Owner, h.Address)
	}
	switch {
	case mail.IsUndecodable(err):
		return false, nil
	case err != nil:
		return false, err
	case d.IsAssigned(), d.Account != nil && d.Account.Login != h.Owner:
		return false, nil
	case f == nil:
		return true, nil
	}
	return f.KeepCopy && f.Added <= h.Until, nil // f only copied the former mailbox's mail
}

// usesLegacyRule reports whether legacyState decides about a destination. intended is the result of intendedMailbox.
func (f *Forward) usesLegacyRule(dir directory.Reader, to mail.Address, h addressHistory, intended *directory.FormerHolder) (bool, error) {
	binding, isBound := f.Bindings[NormalizeAddress(to)]
	switch {
	case intended == nil:
		return !isBound, nil
	case binding.Removed != nil, !h.lastHolder().IsLegacy():
		return false, nil
	}
	return isVacant(dir.R, *intended)
}

// legacyState returns the state of a destination by the rule of protocol version 24.
func (f *Forward) legacyState(dir directory.Reader, to mail.Address, h addressHistory,
	intended *directory.FormerHolder) (destinationState, error) {
	state := destinationState{intended: intended, isLegacy: true}
	if len(h.former) == 0 || h.isForwarded {
		return state, nil
	}
	var err error
	state.isRemoved, err = f.hasLostMailbox(dir, to, h.current)
	if state.isRemoved && intended == nil {
		state.intended = h.lastHolder()
	}
	return state, err
}

// wasCarriedOver reports whether a member without a Binding was added for the mailbox previous, although that lost the
// address before f.Added. For example, Bob is removed on Monday, and Carl joins Bob's group on Tuesday, which renews
// f.Added. If bob@ is still vacant at finalization on Friday, the group's bob@ is taken to be the Bob who was removed.
func (f *Forward) wasCarriedOver(h addressHistory, previous directory.FormerHolder) bool {
	hasMembers := f.Group || len(f.To) > 1
	isRelated := previous.Owner == f.Login || h.belongsTo(previous.Owner)
	wasElsewhere := h.current.Account != nil && h.current.Account.MovedIn > previous.Until
	return hasMembers && isRelated && !wasElsewhere && f.Added <= previous.VacantAt
}
