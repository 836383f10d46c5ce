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

// ReportHolder returns the account or user mailbox that gets a report about the forward source, and the source that it
// stands for. That is the forwarder. If the forwarder is deleted or in another cluster, the account for which the
// failed copy was queued takes its place. The holder is nil if there is neither, even if a login is in use again. The
// error is temporary while the forwarder may be moving back here.
func (r Reader) ReportHolder(source mail.ForwardSource, failed mail.FailedCopy) (*directory.Account, mail.ForwardSource, error) {
	dir := directory.Reader{R: r.R}
	holder, present, err := presentSource(dir, source.Login, source.Forward)
	if err != nil || present == source {
		return holder, source, err
	}
	isMovingHere, err := dir.IsMovingHere(source.Login)
	switch {
	case err != nil:
		return nil, source, err
	case isMovingHere:
		return nil, source, directory.MoveClosed.Err(source.Login)
	case failed.Account == "":
		return nil, source, nil
	}
	holder, present, err = presentSource(dir, failed.Account, failed.To)
	if holder == nil || present.Created > failed.At {
		return nil, source, err
	}
	return holder, present, err
}

// presentSource returns the present holder of a login, and the source for its forward of the address from. Both are zero
// if there is no holder.
func presentSource(dir directory.Reader, login mail.Login, from mail.Address) (*directory.Account, mail.ForwardSource, error) {
	holder, err := dir.Account(login)
	if err != nil || holder == nil {
		return nil, mail.ForwardSource{}, err
	}
	source, err := newSource(dir, holder, from)
	return holder, source, err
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
