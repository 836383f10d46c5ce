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
	x.branch.IsKeptCopy = false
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

// isCopyOptional reports whether the forward f, whose destinations have been expanded, continues without its kept copy
// if the mailbox is full. That applies to a mailbox's own forward, and to the provider's forward of a user's address to
// another server. A copy for a colleague does not replace the user's.
func (x *expander) isCopyOptional(d directory.Destination, f *Forward) bool {
	if f.From == "" {
		return true
	}
	isRemoteCopy := func(t Target) bool { return t.Source == x.branch.Source && t.Destination.Account == nil }
	return d.User != nil && slices.ContainsFunc(x.result.Targets, isRemoteCopy)
}
