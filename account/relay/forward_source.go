package relay

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// This file determines which forward is responsible for each target of an expansion.

// setSource makes the forward f of the destination d responsible for the current branch. A user stays responsible for
// the mail that they pass on to a forward of their own account.
func (x *expander) setSource(d directory.Destination, f *Forward) (err error) {
	x.branch.KeptFor = nil
	switch {
	case d.User != nil && d.User.Inactive == "":
		x.branch.sourceOwner = d.Account.Login
		x.branch.Source, err = newSource(x.dir, d.User, "")
	case d.Account.Login != x.branch.sourceOwner:
		x.branch.sourceOwner = ""
		x.branch.Source, err = newSource(x.dir, d.Account, f.From)
	}
	return err
}

func newSource(dir directory.Reader, holder *directory.Account, from mail.Address) (mail.ForwardSource, error) {
	state, err := dir.RestoreState(holder)
	return mail.ForwardSource{Login: holder.Login, Created: state.Customer, Forward: from}, err
}

// SourceHolder returns the account or user mailbox of a source, or nil if it is gone, even if its login is in use again.
func (r Reader) SourceHolder(source mail.ForwardSource) (*directory.Account, error) {
	dir := directory.Reader{R: r.R}
	holder, err := dir.Account(source.Login)
	if err != nil || holder == nil {
		return nil, err
	}
	state, err := dir.RestoreState(holder)
	if err != nil || state.Customer != source.Created {
		return nil, err
	}
	return holder, nil
}

// keptFor returns up to MaxForwardTargets final recipients that can replace the copy that the expanded forward f keeps
// for d. destinations are those of f that were not skipped. Any recipient of a mailbox's own forward can replace the copy.
// For the provider's forward of a user's address, only a remote one can, because a colleague's copy is no substitute.
func (x *expander) keptFor(d directory.Destination, f *Forward, destinations []mail.Address) (to []mail.Address) {
	isOwnForward := f.From == ""
	if !isOwnForward && d.User == nil {
		return nil
	}
	names := map[mail.Address]bool{}
	for _, destination := range destinations {
		names[NormalizeAddress(destination)] = true
	}
	isDestination := func(via mail.Address) bool { return names[via] }
	for _, t := range x.result.Targets {
		replaces := slices.Contains(destinations, t.To)
		if isOwnForward {
			replaces = replaces || slices.ContainsFunc(t.Via, isDestination)
		} else {
			replaces = replaces && t.Destination.Account == nil
		}
		if replaces && len(to) < MaxForwardTargets {
			to = append(to, t.To)
		}
	}
	return to
}
