package directory

import (
	"net/netip"
	"time"

	"bsmtpd/mail"
)

// EventKind is what happened to a login.
type EventKind uint8

// The kinds of login events; numbers are stored, never change them.
const (
	EventStart   EventKind = 1 // the customer came online
	EventStop    EventKind = 2 // the customer went offline
	EventInterim EventKind = 3 // still online (RADIUS Interim-Update)
	EventOn      EventKind = 4 // the access server restarted: all its sessions are gone
	EventOff     EventKind = 5 // the access server goes down: likewise
)

// Event is "this login came online with this address at this time".
type Event struct {
	Kind    EventKind  `cbor:"1,keyasint"`
	Login   mail.Login `cbor:"2,keyasint,omitempty"` // empty for On and Off
	Address netip.Addr `cbor:"3,keyasint,omitempty"` // framed address; invalid: not told
	NAS     string     `cbor:"4,keyasint,omitempty"` // access server, "" for HTTP and files
	Session string     `cbor:"5,keyasint,omitempty"` // Acct-Session-Id; "": none, then never a duplicate
	Source  string     `cbor:"6,keyasint"`           // radius, http, file or cli

	// Delay is how long ago it happened (Acct-Delay-Time, RFC 2866 section 5.2),
	// from 0 to MaxDelay; what lies beyond is taken for that.
	Delay time.Duration `cbor:"7,keyasint,omitempty"`

	// What older members do not know travels in Timed alone.
	At             mail.Time `cbor:"-"` // when it happened by the access server's clock; 0: not told
	MultiSessionID string    `cbor:"-"` // Acct-Multi-Session-Id, which the channels of one line share
}

// TimedEvent is an Event by the rules of builds that know At and Line. A cluster with an
// older member goes on with Event, whose rules stay as they were: all replicas must
// come to the same rows.
type TimedEvent struct {
	Event          Event     `cbor:"1,keyasint"`
	At             mail.Time `cbor:"2,keyasint,omitempty"`
	MultiSessionID string    `cbor:"3,keyasint,omitempty"`
}

// Timed is the event with all that it says.
func (e Event) Timed() TimedEvent {
	return TimedEvent{Event: e, At: e.At, MultiSessionID: e.MultiSessionID}
}

// MaxDelay is how far back an event is dated at most.
const MaxDelay = time.Hour

// DuplicateLogin says how a login breaks the one-session rule (B16).
type DuplicateLogin uint8

// The ways. A login can break it in one way only; the first that holds is told.
const (
	DuplicateLoginNone    DuplicateLogin = iota
	DuplicateLoginSession                // another session of the login is online
	DuplicateLoginAddress                // the framed address is not one of the account's fixed addresses
)

// EventResult is what a login event led to.
type EventResult struct {
	Login          mail.Login     `cbor:"1,keyasint,omitempty"`
	Unknown        bool           `cbor:"2,keyasint,omitempty"` // no such login
	Duplicate      bool           `cbor:"3,keyasint,omitempty"` // this session's event was applied before
	Online         bool           `cbor:"4,keyasint,omitempty"` // after the event
	DuplicateLogin DuplicateLogin `cbor:"5,keyasint,omitempty"`
	TriggersPush   bool           `cbor:"6,keyasint,omitempty"`  // an event that starts a push, if not debounced
	Repairs        string         `cbor:"10,keyasint,omitempty"` // rows that were damaged and were begun anew, in words

	// Set by the machine after it has asked the spool.
	Debounced     bool  `cbor:"7,keyasint,omitempty"`
	Queued        int64 `cbor:"8,keyasint,omitempty"` // messages waiting
	SessionsEnded int   `cbor:"9,keyasint,omitempty"` // sessions ended by On or Off
}

// OutcomeNoted is the Outcome of an event that was recorded, and nothing more had
// to follow.
const OutcomeNoted = "noted"

// Outcome is what the event led to in one word, for logs and counters: unknown,
// duplicate, debounced, triggered or noted.
func (r EventResult) Outcome() string {
	switch {
	case r.Unknown:
		return "unknown"
	case r.Duplicate:
		return "duplicate"
	case r.Debounced:
		return "debounced"
	case r.TriggersPush:
		return "triggered"
	}
	return OutcomeNoted
}
