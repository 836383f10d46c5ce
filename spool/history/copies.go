package history

import (
	"slices"
	"strings"

	"bsmtpd/mail"
)

// A message for a group is quarantined for each member. The group's own record has no copy and so gets no later events.
// Its state is derived from the members' records when it is read.

// HasRecipientIn reports whether one of the addresses is a recipient of the attempt.
func (a *Attempt) HasRecipientIn(addresses []mail.Address) bool {
	return slices.ContainsFunc(a.To, func(to mail.Address) bool { return slices.Contains(addresses, to) })
}

// quarantinedFor returns the forwarding destinations of a quarantined message, or nil if the entry has a copy of its own.
func (e *Entry) quarantinedFor() (members []mail.Address) {
	if e.Verdict != Quarantine || e.State != StateDelivered {
		return nil
	}
	for _, event := range e.Events {
		if event.Note.Kind == NoteTo {
			for name := range strings.SplitSeq(event.Note.Value, ", ") {
				members = append(members, mail.Address(name))
			}
		} else if event.Kind != Skipped {
			return nil
		}
	}
	return members
}

// stateOfCopies returns the state of a message that was quarantined for members, given its entries, which it modifies.
// The message is quarantined while a copy is, and delivered, like all forwarded mail, once a copy has been released.
func stateOfCopies(members []mail.Address, entries []Entry) State {
	var states []State
	isMember := func(e Entry) bool { return e.HasRecipientIn(members) }
	for i := slices.IndexFunc(entries, isMember); i >= 0; i = slices.IndexFunc(entries, isMember) {
		forwardedTo := entries[i].quarantinedFor()
		if forwardedTo == nil {
			states = append(states, entries[i].State)
		}
		members = append(members, forwardedTo...)
		entries = slices.Delete(entries, i, i+1)
	}
	switch {
	case slices.Contains(states, StateQuarantined):
		return StateQuarantined
	case states == nil, slices.ContainsFunc(states, func(s State) bool { return s != StateExpired && s != StateRemoved }):
		return StateDelivered
	}
	return states[0]
}

// complete prepares a decoded entry for the caller of a Reader.
func (r Reader) complete(e *Entry) {
	r.showContent(e)
	if members := e.quarantinedFor(); members != nil {
		entries, _ := r.decodeEntries(e.AttemptID, "") // a damaged copy is reported with its own account
		e.State = stateOfCopies(members, entries)
	}
}
