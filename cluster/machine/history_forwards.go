package machine

import (
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// This file records the forwards of a new message in the history.

// hasHops reports whether the forwards of a message, if any, are recorded for each login that they pass.
func (tx *txn) hasHops(c *intake.Message) bool {
	lacksHops := func(fwd history.Forward) bool { return len(fwd.Hops) == 0 }
	return tx.Since(spool.ForwardingVersion) && !slices.ContainsFunc(c.History.Forwards, lacksHops)
}

// forwardHops returns the hops of a message's forwards. Before spool.ForwardingVersion, each forward is a single hop.
func (tx *txn) forwardHops(c *intake.Message) (hops []history.Hop) {
	hasHops := tx.hasHops(c)
	for _, fwd := range c.History.Forwards {
		if !hasHops {
			hops = append(hops, history.Hop{Login: fwd.Login, From: fwd.From, To: fwd.To, KeepCopy: fwd.KeepCopy, Skipped: fwd.Skipped})
			continue
		}
		earlier := hops // several recipients can lead to one user
		for _, hop := range fwd.Hops {
			if !slices.ContainsFunc(earlier, hop.Equal) {
				hops = append(hops, hop)
			}
		}
	}
	return hops
}

// isForwardingUser reports whether a login is a user mailbox that has one of the hops. An undecodable account counts
// as a user mailbox.
func (tx *txn) isForwardingUser(login mail.Login, hops []history.Hop) (bool, error) {
	if !slices.ContainsFunc(hops, func(hop history.Hop) bool { return hop.Login == login }) {
		return false, nil
	}
	a, err := tx.directory().StoredAccount(login)
	return a == nil || a.IsMailbox(), mail.IgnoreUndecodable(err)
}

// addForwards adds the account's forwarded addresses to the recipients of a, because these are the addresses that
// the customer and the sender recognize. If the message was stored, it returns a history event for each forward.
func (tx *txn) addForwards(a *history.Attempt, hops []history.Hop, stored bool) (events []history.Event) {
	for _, hop := range hops {
		if hop.Login != a.Login {
			continue
		}
		kind := history.Forwarded
		if hop.KeepCopy {
			kind = history.Copied // the address is already among the recipients
		} else {
			a.To = append(a.To, hop.From)
		}
		if !stored {
			continue
		}
		onlyKeeps := hop.KeepCopy && len(hop.To) == 0
		if !onlyKeeps || !tx.Since(spool.ForwardingVersion) {
			events = append(events, forwardEvent(kind, []mail.Address{hop.From}, hop.To))
		}
		if len(hop.Skipped) > 0 {
			events = append(events, history.Event{Kind: history.Skipped, To: hop.Skipped})
		}
	}
	return events
}

// forwardEvent returns the event for recipients whose mail is forwarded to the given destinations.
func forwardEvent(kind history.EventKind, recipients, destinations []mail.Address) history.Event {
	names := make([]string, len(destinations))
	for i, a := range destinations {
		names[i] = string(a)
	}
	list := strings.Join(names, ", ")
	return history.Event{Kind: kind, To: recipients, Text: "to " + list, Note: history.Note{Kind: history.NoteTo, Value: list}}
}

// withoutKeptCopy changes the events of an arrival, so that the addresses in to are forwarded without a copy.
func withoutKeptCopy(events []history.Event, to []mail.Address, reason string) []history.Event {
	for _, a := range to {
		i := slices.IndexFunc(events, func(e history.Event) bool { return e.Kind == history.Copied && e.To[0] == a })
		if i >= 0 {
			events[i].Kind = history.Forwarded
		} else {
			events = append(events, history.Event{Kind: history.Forwarded, To: []mail.Address{a}})
		}
	}
	return append(events, history.Event{Kind: history.Skipped, To: to, Text: reason})
}

// recordForwardOnly records a message in the history of the logins that forward it and own none of its copies. mains is
// the result of mainTargets, and copies holds the records of the other logins.
func (tx *txn) recordForwardOnly(c *intake.Message, hops []history.Hop, mains map[mail.Login][]int, copies []history.Attempt, id mail.ID) error {
	for i, hop := range hops {
		if mains[hop.Login] != nil || slices.ContainsFunc(hops[:i], func(o history.Hop) bool { return o.Login == hop.Login }) {
			continue
		}
		if exists, err := tx.ownerExists(hop.Login, "out/"); err != nil || !exists {
			return err
		}
		a, err := tx.newAttempt(c, hops, hop.Login)
		if err != nil {
			return err
		}
		if err := tx.inheritVerdict(&a, c.History.Forwards, copies); err != nil {
			return err
		}
		events := tx.addForwards(&a, hops, !a.Verdict.IsRefusal())
		if err := tx.writeArrival(id, &a, events); err != nil {
			return err
		}
	}
	return nil
}

// groupVerdictVersion is the first protocol version with inheritVerdict.
const groupVerdictVersion = 26

// inheritVerdict gives the record of a login that only forwards a message the mildest verdict among the resulting copies.
// It never reveals the verdict of another customer, or content that the reason quotes.
func (tx *txn) inheritVerdict(a *history.Attempt, forwards []history.Forward, copies []history.Attempt) error {
	var destinations []mail.Address
	for _, fwd := range forwards {
		if slices.ContainsFunc(fwd.Hops, func(hop history.Hop) bool { return hop.Login == a.Login }) {
			destinations = append(destinations, fwd.To...)
		}
	}
	var mildest *history.Attempt
	for i, c := range copies {
		isMilder := mildest == nil || c.Verdict < mildest.Verdict
		if isMilder && c.HasRecipientIn(destinations) {
			mildest = &copies[i]
		}
	}
	if mildest == nil || mildest.Verdict == history.Accept || !tx.Since(groupVerdictVersion) {
		return nil
	}
	forwarder, err := tx.directory().Customer(a.Login)
	if err != nil {
		return mail.IgnoreUndecodable(err)
	}
	recipient, err := tx.directory().Customer(mildest.Login)
	if err == nil && recipient == forwarder {
		a.Verdict = mildest.Verdict
		a.Score = mildest.Score
		a.Reason = mail.HideContent(mildest.Reason)
		a.Cause = mildest.Cause
	}
	return mail.IgnoreUndecodable(err)
}
