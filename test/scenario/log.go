package scenario

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Cause is the true reason for a refusal, which its text need not reveal.
type Cause string

// The causes. Most are named after a field of Scenario.
const (
	LateStart      Cause = "late start"
	Breakdown      Cause = "breakdown" // also Scenario.Relapse
	Banned         Cause = "ban"
	ConnRate       Cause = "connection rate"
	SPF            Cause = "SPF"
	LineDrop       Cause = "line drop"
	ClientRate     Cause = "client rate"
	ConnLimit      Cause = "connection limit"
	TooManyConns   Cause = "too many connections" // Scenario.Connections
	UserRate       Cause = "user rate"
	UserDeferral   Cause = "deferred user"
	NoSuchUser     Cause = "unknown user"
	SenderDeferral Cause = "deferred sender"
	Greylisting    Cause = "greylisting"
	BadMessage     Cause = "bad message"  // Message.Always
	SingleReset    Cause = "single reset" // Message.ResetAt
)

// Event is an accepted RCPT, a transfer of data, a delivery or a refusal. A reset at the end of data is both of the last
// two. Errors that only follow from an earlier refusal, such as a 503 to a pipelined command, are not events.
type Event struct {
	Time       time.Duration // since the server's creation
	Slept      time.Duration // how much of Time the server has spent scanning or delaying error replies, on all connections
	Scanning   time.Duration // the scan time, if a scan on another connection is in progress
	Connection int           // counted from 1
	Untested   bool          // the connection is not the only one, and has delivered nothing
	Began      int           // the length of the log at the transaction's MAIL command
	ID         string        // the message; empty for a probe or a greeting
	Users      []string
	Bytes      int // of data, at the step Body
	Delivered  bool
	Cause      Cause
	Refusal
}

// Log is a server's events in order.
type Log []Event

// Concerns reports whether the event delivered, refused or interrupted c.
func (e Event) Concerns(c Copy) bool {
	if e.ID != c.ID || !e.isResult() {
		return false
	}
	endsEnvelope := e.At == Rcpt && e.Reply == Reset
	return endsEnvelope || slices.Contains(e.Users, c.User)
}

func (e Event) isResult() bool { return e.Delivered || e.Reply != "" }

func (e Event) isAcknowledged() bool { return e.Delivered && e.Reply == "" }

// endsAtMail reports whether the server disconnected before it saw a recipient.
func (e Event) endsAtMail() bool { return e.At == Mail && endsSession(e.Reply) }

// isLimit reports whether e is a refusal for the volume of mail.
func (e Event) isLimit() bool {
	return e.Cause == ClientRate || e.Cause == UserRate || e.Cause == ConnLimit
}

// isLasting reports whether e is a rejection that the server never takes back.
func (e Event) isLasting() bool {
	return e.isRejection() && (e.Cause == NoSuchUser || e.Cause == BadMessage)
}

// Delivery returns the index of the first delivery of c, or -1.
func (l Log) Delivery(c Copy) int {
	return slices.IndexFunc(l, func(e Event) bool { return e.Delivered && e.Concerns(c) })
}

// until returns the events up to and including time t.
func (l Log) until(t time.Duration) Log {
	if i := slices.IndexFunc(l, func(e Event) bool { return e.Time > t }); i >= 0 {
		return l[:i]
	}
	return l
}

// attempt returns the times of the first and last event of the attempt that includes event i. A server cannot see
// attempts, so a second in which the client is idle separates them.
func (l Log) attempt(i int) (start, end time.Duration) {
	continues := func(j int) bool {
		idle := l[j].Time - l[j-1].Time - (l[j].Slept - l[j-1].Slept)
		return idle < time.Second+l[j].Scanning
	}
	first, last := i, i
	for first > 0 && continues(first) {
		first--
	}
	for last+1 < len(l) && continues(last+1) {
		last++
	}
	return l[first].Time, l[last].Time
}

// isRepeat reports whether event j immediately repeats the transaction of event i, which may have met a limit per
// connection or on their number. For the former, it must have followed a delivery there, or any transfer if the limit would
// otherwise bounce it. A rejection for the size is always repeated.
func (r *Run) isRepeat(i, j int) bool {
	l := r.Log
	if _, end := l.attempt(i); l[j].Time > end {
		return false
	}
	if l[i].Untested {
		return true
	}
	rejection := slices.IndexFunc(l[i:j], func(e Event) bool { return e.ID == l[i].ID && e.isRejection() })
	wasRejected := rejection >= 0
	if wasRejected && slices.Contains(r.reasons(i+rejection, Copy{ID: l[i].ID}), aboutSize) {
		return true
	}
	return slices.ContainsFunc(l[:l[i].Began], func(e Event) bool {
		isTransfer := wasRejected && e.At == Body
		return e.Connection == l[i].Connection && (e.isAcknowledged() || isTransfer)
	})
}

// followsOtherMail reports whether the transaction of event i is not the first on its connection.
func (l Log) followsOtherMail(i int) bool {
	return slices.ContainsFunc(l[:l[i].Began], func(e Event) bool { return e.Connection == l[i].Connection && e.ID != "" })
}

// isReleased reports whether the server accepted a message or a recipient between events i and j that it had refused or
// rejected before.
func (l Log) isReleased(i, j int) bool {
	for k := i + 1; k < j; k++ {
		refusedMessage := func(e Event) bool { return e.ID == l[k].ID && e.Reply != "" }
		if l[k].isAcknowledged() && slices.ContainsFunc(l[:k], refusedMessage) {
			return true
		}
		rejectedUser := func(e Event) bool { return e.At == Rcpt && e.isRejection() && e.Users[0] == l[k].Users[0] }
		isOtherMessage := l[k].ID != "" && l[k].ID != l[i].ID
		if l[k].Refusal == (Refusal{At: Rcpt}) && isOtherMessage && slices.ContainsFunc(l[:k], rejectedUser) {
			return true
		}
	}
	return false
}

// Tried reports whether any event concerns c.
func (l Log) Tried(c Copy) bool {
	return slices.ContainsFunc(l, func(e Event) bool { return e.Concerns(c) })
}

// Errors returns the number of refusals.
func (l Log) Errors() (n int) {
	for _, e := range l {
		if e.Reply != "" {
			n++
		}
	}
	return n
}

// String returns a line for each run of results or probes with the same connection and reply.
func (l Log) String() string {
	var b strings.Builder
	var last Event
	for _, e := range l {
		if e.ID != "" && !e.isResult() {
			continue
		}
		if e.Connection != last.Connection || e.Time > last.Time+time.Second || e.Refusal != last.Refusal {
			result := fmt.Sprintf("%s %.7s (%s)", e.At, e.Reply, e.Cause)
			if e.Reply == "" {
				result = "accepted"
			}
			fmt.Fprintf(&b, "\n%8s #%d %s:", e.Time.Round(time.Second), e.Connection, result)
		}
		fmt.Fprintf(&b, " %s%v", e.ID, e.Users)
		last = e
	}
	return b.String()
}
