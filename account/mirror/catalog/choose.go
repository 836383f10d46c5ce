package catalog

import (
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// Ask is the mail that a customer wants again.
type Ask struct {
	Since, Until mail.Time
	Again        bool // also what would be there twice, or was removed
}

// Choice is what becomes of a copy when somebody asks.
type Choice uint8

// The choices.
const (
	Outside    Choice = iota // it is not of this period
	Send                     // it is queued again
	Here                     // the message has not left this system yet
	SentBefore               // an earlier Sending has had it
	Removed                  // somebody took it out of the queue: perhaps for a good reason
)

// Tally counts copies by their Choice.
type Tally [Removed + 1]int64

// Fate is what is known of the message of a copy.
type Fate struct {
	Here   bool            // it is in a queue of the account
	Events []history.Event // of it
	Again  []history.Event // of the message as which it was sent again last
}

// Choose decides about a copy.
//
// A period is about the customer's server: mail that came at midnight and was pushed at eight is not in the
// backup of two o'clock, and what was pushed after the disk was lost is on the new one. Only where no delivery
// is known does the arrival count.
func (a Ask) Choose(c *Copy, f Fate) Choice {
	left, then := a.got(f.Events)
	_, again := a.got(f.Again)
	switch {
	case a.Again && (then || again || a.has(c.At)):
		return Send
	case again:
		return SentBefore
	case left && !then, !left && !a.has(c.At):
		return Outside
	case c.Sent > 0 && !has(f.Again, history.Bounced): // a server that was just restored may not know its people yet
		return SentBefore
	case left:
		return Send
	case f.Here:
		return Here
	case has(f.Events, history.Removed, history.Purged, history.Expired):
		return Removed
	}
	return Send // it was returned or deleted, or the history has forgotten it
}

func (a Ask) has(t mail.Time) bool { return a.Since <= t && t <= a.Until }

// got reports whether the customer has got a message, and whether in the period.
func (a Ask) got(events []history.Event) (ever, then bool) {
	for _, e := range events {
		if e.Kind == history.Delivered || e.Kind == history.Collected {
			ever, then = true, then || a.has(e.At)
		}
	}
	return ever, then
}

func has(events []history.Event, some ...history.EventKind) bool {
	return slices.ContainsFunc(events, func(e history.Event) bool { return slices.Contains(some, e.Kind) })
}
