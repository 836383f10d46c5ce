package catalog

import (
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// ResendRequest is the mail that a customer wants again.
type ResendRequest struct {
	Since, Until mail.Time
	Force        bool // also what would be there twice, or was removed
}

// Decision is what becomes of a copy when somebody asks.
type Decision uint8

// The choices.
const (
	SkipOutsidePeriod Decision = iota // it is not of this period
	Resend                            // it is queued again
	SkipStillQueued                   // the message has not left this system yet
	SkipAlreadyResent                 // an earlier Sending has had it
	SkipRemoved                       // somebody took it out of the queue: perhaps for a good reason
)

// DecisionCounts counts copies by their Choice.
type DecisionCounts [SkipRemoved + 1]int64

// MessageHistory is what is known of the message of a copy.
type MessageHistory struct {
	Queued       bool            // it is in a queue of the account
	Events       []history.Event // of it
	ResendEvents []history.Event // of the message as which it was sent again last
}

// Decide decides about a copy.
//
// A period is about the customer's server: mail that came at midnight and was pushed at eight is not in the
// backup of two o'clock, and what was pushed after the disk was lost is on the new one. Only where no delivery
// is known does the arrival count.
func (r ResendRequest) Decide(c *Copy, h MessageHistory) Decision {
	delivered, inPeriod := r.wasDelivered(h.Events)
	_, resentInPeriod := r.wasDelivered(h.ResendEvents)
	switch {
	case r.Force && (inPeriod || resentInPeriod || r.inPeriod(c.At)):
		return Resend
	case resentInPeriod:
		return SkipAlreadyResent
	case delivered && !inPeriod, !delivered && !r.inPeriod(c.At):
		return SkipOutsidePeriod
	case c.ResendCount > 0 && !hasEvent(h.ResendEvents, history.Bounced): // a server that was just restored may not know its people yet
		return SkipAlreadyResent
	case delivered:
		return Resend
	case h.Queued:
		return SkipStillQueued
	case hasEvent(h.Events, history.Removed, history.Purged, history.Expired):
		return SkipRemoved
	}
	return Resend // it was returned or deleted, or the history has forgotten it
}

func (r ResendRequest) inPeriod(t mail.Time) bool { return r.Since <= t && t <= r.Until }

// wasDelivered reports whether the customer has got a message, and whether in the period.
func (r ResendRequest) wasDelivered(events []history.Event) (delivered, inPeriod bool) {
	for _, e := range events {
		if e.Kind == history.Delivered || e.Kind == history.Collected {
			delivered, inPeriod = true, inPeriod || r.inPeriod(e.At)
		}
	}
	return delivered, inPeriod
}

func hasEvent(events []history.Event, kinds ...history.EventKind) bool {
	return slices.ContainsFunc(events, func(e history.Event) bool { return slices.Contains(kinds, e.Kind) })
}
