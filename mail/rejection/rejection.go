// Package rejection decides whether a 5xx reply from a customer's server or a smarthost bounces a copy of a message.
// Such a server may be broken, half built or rate limited, and trusting its reply could bounce a whole queue in seconds.
//
// A copy bounces if the server rejects it again, has accepted other mail since the previous rejection, and the waiting
// time has passed. The text of a reply only chooses the waiting time. See doc/design/delivery.md.
package rejection

import (
	"time"

	"bsmtpd/mail"
)

// Reason is what a rejection concerns.
type Reason uint8

// The reasons. The values are stored and must not change.
const (
	UnknownUser Reason = 1 // "no such user", for an address that the server has not accepted in 90 days
	FormerUser  Reason = 2 // the recipient, whom the server has accepted in that time
	Size        Reason = 3
	Client      Reason = 4 // bsmtpd or the server, and not the message: for example TLS, SPF, a blocklist or volume
	Other       Reason = 5
)

// MaxWait is the longest waiting time. It is the usual give-up time of mail servers (RFC 5321 section 4.5.4.1).
const MaxWait = 5 * 24 * time.Hour

// slack shortens each waiting time, because a regular retry may reach a message a little earlier than the last one did.
const slack = 12 * time.Second

// Wait returns the waiting time, which runs from the first rejection.
func (r Reason) Wait() time.Duration {
	switch r {
	case UnknownUser, Size:
		return 0
	case FormerUser:
		return 24 * time.Hour
	case Client:
		return MaxWait
	}
	return 20 * time.Minute
}

// Record holds the rejections of one copy that count. It is zero if there are none.
type Record struct {
	Reason Reason    `cbor:"1,keyasint,omitempty"`
	First  mail.Time `cbor:"2,keyasint,omitempty"`
	Last   mail.Time `cbor:"3,keyasint,omitempty"`
}

// Case is a rejection with all that the decision depends on.
type Case struct {
	Reason  Reason
	At      mail.Time
	Earlier Record // the copy's earlier rejections

	// IsConfirmed has a meaning for two reasons. For UnknownUser, the server has since accepted another user of the domain.
	// For Size, the message was the first on a new connection.
	IsConfirmed bool

	AcceptedAt mail.Time // when the server last accepted other mail
	ClearedAt  mail.Time // when it last accepted a copy that it had rejected, or the route changed
	ResumedAt  mail.Time // when it last came back after days without an attempt
	HasAlert   bool      // the server is known to reject all mail
}

// Decide reports whether the copy bounces, and returns its new Record.
func (c Case) Decide() (bounces bool, r Record) {
	// The time spent on one problem must not shorten the time for repairing the next.
	isRepeat := c.Earlier.Reason == c.Reason && c.Earlier.First > c.ClearedAt
	r = Record{Reason: c.Reason, First: c.At, Last: c.At}
	if isRepeat {
		r.First = c.Earlier.First
	}
	switch {
	case c.At <= c.ClearedAt:
		return false, r
	case c.Reason == UnknownUser && c.IsConfirmed:
		return true, r
	case !isRepeat:
		return false, r
	case c.Reason == Size && c.IsConfirmed:
		return true, r
	case c.AcceptedAt > c.Earlier.Last:
		return c.At.Sub(r.First)+slack >= c.Reason.Wait(), r
	}
	// A customer who gets nothing but junk has no other mail to accept, and the junk must not fill their quota.
	needsRepair := c.Reason == Client || c.HasAlert
	idle := c.At.Sub(max(r.First, c.AcceptedAt, c.ResumedAt)) + slack
	return idle >= MaxWait && !needsRepair, r
}
