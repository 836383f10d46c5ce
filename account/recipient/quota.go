package recipient

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
)

// This file decides how full mailboxes affect a forwarded address.

// NeedsHolderQuota reports whether the address must be refused while its holder is over quota. That is not so if other
// members would get the mail. A forward that keeps a copy has only its targets within the account as members, unless
// it is the mailbox's own forward, which continues without the copy.
func (r *Result) NeedsHolderQuota() bool {
	if r.Expansion == nil {
		return true
	}
	needsCopy := slices.ContainsFunc(r.Expansion.Targets, func(t relay.Target) bool {
		isOptional := len(t.KeptFor) > 0 && r.Move != directory.MovedAway // the destination of a move stores every copy
		return t.To == r.Address && !isOptional
	})
	return !slices.ContainsFunc(r.Expansion.Targets, func(t relay.Target) bool {
		if !r.IsOwn(t.Destination) {
			return !needsCopy
		}
		return t.Destination.Holder().Login != r.Holder().Login
	})
}

// HasIndependentMembers reports whether waiting for one full mailbox would delay another person's copy. A mailbox and
// the remote targets of its own forward count as one person.
func (r *Result) HasIndependentMembers() bool {
	if r.NeedsHolderQuota() {
		return false
	}
	targets := r.Expansion.Targets
	i := slices.IndexFunc(targets, func(t relay.Target) bool { return t.Destination.Account != nil })
	if i < 0 {
		return false
	}
	local := targets[i]
	return slices.ContainsFunc(targets, func(t relay.Target) bool {
		if t.Destination.Account == nil {
			return !slices.Contains(t.Via, relay.NormalizeAddress(local.To))
		}
		return t.Destination.Holder().Login != local.Destination.Holder().Login
	})
}

// PausedReason explains why mail for a paused forward is deferred.
const PausedReason = "the forward is paused, because undeliverable mail was returned to its mailbox and exceeds the quota; " +
	"delete mail there, or raise the quota"

// WithoutPaused returns the result without the targets of paused forwards; see quota.Overflow. A group does not wait
// for one member: their full mailbox takes the place of their forward. Nor does the copy for a customer's server wait.
// Otherwise ok is false, and new mail for the address must be deferred.
func (r Result) WithoutPaused() (res Result, ok bool) {
	isPaused := func(t relay.Target) bool { return t.IsPaused }
	if r.Expansion == nil || !slices.ContainsFunc(r.Expansion.Targets, isPaused) {
		return r, true
	}
	if r.canDeliverKeptCopyAlone() {
		return r.Only(func(t relay.Target) bool { return !t.IsPaused || t.To == r.Address }), true
	}
	x := *r.Expansion
	x.Targets = slices.DeleteFunc(slices.Clone(x.Targets), isPaused)
	if len(x.Targets) == 0 {
		return r, false
	}
	for _, t := range r.Expansion.Targets {
		if !t.IsPaused {
			continue
		}
		i := slices.IndexFunc(x.Users, func(user relay.Target) bool { return user.Destination.User.Login == t.Source.Login })
		if i < 0 || x.Users[i].To == r.Address || x.Users[i].IsPaused {
			return r, false
		}
		if !x.Includes(x.Users[i].To) {
			x.Targets = append(x.Targets, x.Users[i])
		}
	}
	r.Expansion = &x
	return r, true
}

// canDeliverKeptCopyAlone reports whether the address keeps a copy for the customer's server, and its other paused
// targets are only the outside destinations of the account's forwards.
func (r *Result) canDeliverKeptCopyAlone() bool {
	mustWait := func(t relay.Target) bool {
		isOutsideCopy := t.Source.Login == r.Account.Login && !r.IsOwn(t.Destination)
		return t.IsPaused && t.To != r.Address && !isOutsideCopy
	}
	return r.Queue().IsAccount() && r.Expansion.Includes(r.Address) && !slices.ContainsFunc(r.Expansion.Targets, mustWait)
}
