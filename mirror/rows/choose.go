package rows

import (
	"slices"

	"bsmtpd/history"
	"bsmtpd/mail"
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

// Choose decides about a copy. events are those of its message in the history; here: that is still in a queue
// of the account.
//
// A period is about the customer's server: mail that came at midnight and was pushed at eight is not in the
// backup of two o'clock, and what was pushed after the disk was lost is on the new one. Only where no delivery
// is known does the arrival count.
func (a Ask) Choose(c *Copy, events []history.Event, here bool) Choice {
	within := func(t mail.Time) bool { return a.Since <= t && t <= a.Until }
	left, then := false, false
	for _, e := range events {
		if e.What == history.Delivered || e.What == history.Collected {
			left, then = true, then || within(e.At)
		}
	}
	switch {
	case a.Again && (then || within(c.At)):
		return Send
	case left && !then, !left && !within(c.At):
		return Outside
	case c.Sent > 0:
		return SentBefore
	case left:
		return Send
	case here:
		return Here
	case wasRemoved(events):
		return Removed
	}
	return Send // it was returned or deleted, or the history has forgotten it
}

func wasRemoved(events []history.Event) bool {
	return slices.ContainsFunc(events, func(e history.Event) bool {
		return e.What == history.Removed || e.What == history.Purged || e.What == history.Expired
	})
}
