package scenario

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Event is a delivery or a refusal. A reset at the end of data is both. Errors that only follow from an earlier refusal,
// such as a 503 to a pipelined command, are not events.
type Event struct {
	Time       time.Duration // since the server's creation
	Connection int           // counted from 1
	From       string
	Users      []string
	Delivered  bool
	Refusal
}

// Log is a server's events in order.
type Log []Event

// Concerns reports whether the event delivered, refused or interrupted c.
func (e Event) Concerns(c Copy) bool {
	if e.From != c.From {
		return false
	}
	return e.Reply == Reset || slices.Contains(e.Users, c.User)
}

// Delivery returns the index of the first delivery of c, or -1.
func (l Log) Delivery(c Copy) int {
	return slices.IndexFunc(l, func(e Event) bool { return e.Delivered && e.From == c.From && slices.Contains(e.Users, c.User) })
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

// String returns a line for each run of events with the same connection and reply.
func (l Log) String() string {
	var b strings.Builder
	var last Event
	for _, e := range l {
		if e.Connection != last.Connection || e.Refusal != last.Refusal {
			result := fmt.Sprintf("%s %.9s", e.At, e.Reply)
			if e.Reply == "" {
				result = "delivered"
			}
			fmt.Fprintf(&b, "\n%8s #%d %s:", e.Time.Round(time.Second), e.Connection, result)
		}
		name, _, _ := strings.Cut(e.From, "@")
		fmt.Fprintf(&b, " %s%v", name, e.Users)
		last = e
	}
	return b.String()
}
