package directory

import (
	"net/netip"
	"slices"
	"time"

	"bsmtpd/mail"
)

// EventKind is the type of a login event.
type EventKind uint8

// The kinds of login events. The numbers are stored and must not change.
const (
	EventStart   EventKind = 1 // the customer came online
	EventStop    EventKind = 2 // the customer went offline
	EventInterim EventKind = 3 // still online (RADIUS Interim-Update)
	EventOn      EventKind = 4 // the access server restarted: all its sessions are gone
	EventOff     EventKind = 5 // the access server is shutting down, which also ends its sessions
)

// Event is a login event: a report from the access network that a customer came online or went offline, or that an
// access server restarted.
type Event struct {
	Kind    EventKind  `cbor:"1,keyasint"`
	Login   mail.Login `cbor:"2,keyasint,omitempty"` // empty for EventOn and EventOff
	Address netip.Addr `cbor:"3,keyasint,omitempty"` // framed IP address; zero if not reported
	NAS     string     `cbor:"4,keyasint,omitempty"` // access server; empty for HTTP and file events
	Session string     `cbor:"5,keyasint,omitempty"` // Acct-Session-Id; an event without one is never a duplicate
	Source  string     `cbor:"6,keyasint"`           // radius, http, file or cli

	// Delay is how long ago the event occurred (Acct-Delay-Time, RFC 2866 section 5.2). It is clamped to the range
	// from 0 to MaxDelay.
	Delay time.Duration `cbor:"7,keyasint,omitempty"`

	// Only TimedEvent encodes these fields.
	At             mail.Time `cbor:"-"` // event time by the access server's clock; 0 if not reported
	MultiSessionID string    `cbor:"-"` // Acct-Multi-Session-Id, shared by the channels of a multilink connection

	Details EventDetails `cbor:"-"`

	// UserName, if set, selects the account before the event is proposed; see Reader.MatchUser.
	UserName UserName `cbor:"-"`
}

// UserName is the name under which the access network reported a customer. It need not be a valid login.
type UserName struct {
	Full string `json:"full"`
	Bare string `json:"bare"` // without the realm, or the same as Full if realms are not stripped
}

// MatchUser returns the login for a user name: that of the account with the full name as a RADIUS name, or else
// with the bare name, or else the bare name itself. The login need not exist, and is empty if it would be invalid.
func (r Reader) MatchUser(name UserName) (mail.Login, error) {
	for _, s := range slices.Compact([]string{name.Full, name.Bare}) {
		if login, found, err := r.LoginForRADIUSName(s); err != nil || found {
			return login, err
		}
	}
	login, _ := mail.ParseLogin(name.Bare)
	return login, nil
}

// EventDetails holds the fields of an Event that were added in protocol version 23 or later.
type EventDetails struct {
	Line         string `cbor:"1,keyasint,omitempty"` // identifies the customer's device and its port at the access server
	Parent       string `cbor:"2,keyasint,omitempty"` // for a service session, the Acct-Session-Id of the subscriber's session
	SelfReported bool   `cbor:"3,keyasint,omitempty"` // the customer or a partner sent the event, so Address is unverified

	Tunnel   string         `cbor:"4,keyasint,omitempty"` // identifies a tunneled session at both ends of the tunnel
	Networks []netip.Prefix `cbor:"5,keyasint,omitempty"` // the networks that are routed to the line; at most MaxNetworks
	Unnamed  bool           `cbor:"6,keyasint,omitempty"` // the event has no User-Name, so NAS and Session select the account

	// TunnelEnds identifies the tunnel by its endpoints, because each vendor has its own format for the source of Tunnel.
	TunnelEnds string `cbor:"7,keyasint,omitempty"`
}

// TunnelEndsVersion is the first protocol version with EventDetails.TunnelEnds.
const TunnelEndsVersion = 26

// detailsVersion is the first protocol version with EventDetails.
const detailsVersion = 23

// accessLineVersion is the first protocol version with tunnels, routed networks and events without User-Name.
const accessLineVersion = 25

// TimedEvent is an Event that is applied with additional rules based on At and MultiSessionID. Logs of protocol version 1
// contain plain Event, so its rules must not change.
type TimedEvent struct {
	Event          Event     `cbor:"1,keyasint"`
	At             mail.Time `cbor:"2,keyasint,omitempty"`
	MultiSessionID string    `cbor:"3,keyasint,omitempty"`

	// Details is nil in logs from before detailsVersion. The rules of that version then do not apply.
	Details *EventDetails `cbor:"4,keyasint,omitempty"`
}

// Timed converts e to a TimedEvent, which encodes all its fields.
func (e Event) Timed() TimedEvent {
	return TimedEvent{Event: e, At: e.At, MultiSessionID: e.MultiSessionID, Details: &e.Details}
}

// MinProtocol returns the first protocol version that can decode the event, or 0 if the previous release can.
func (e TimedEvent) MinProtocol() int {
	if e.Details != nil && e.Details.TunnelEnds != "" {
		return TunnelEndsVersion
	}
	return 0
}

// MaxDelay is the maximum time by which an event is backdated.
const MaxDelay = time.Hour

// DuplicateLogin describes how a login violates the one-session rule (guarantee B16).
type DuplicateLogin uint8

// The kinds of violation. Only the first that applies is reported.
const (
	DuplicateLoginNone    DuplicateLogin = iota
	DuplicateLoginSession                // another session of the login is online
	DuplicateLoginAddress                // the line has none of the account's fixed addresses
)

// EventResult is the outcome of applying a login event.
type EventResult struct {
	Login          mail.Login     `cbor:"1,keyasint,omitempty"`
	Unknown        bool           `cbor:"2,keyasint,omitempty"` // no such login
	Duplicate      bool           `cbor:"3,keyasint,omitempty"` // the event was already applied, or its session has ended
	Online         bool           `cbor:"4,keyasint,omitempty"` // the account is online after the event
	DuplicateLogin DuplicateLogin `cbor:"5,keyasint,omitempty"`
	TriggersPush   bool           `cbor:"6,keyasint,omitempty"`  // the event starts a push, unless it is debounced
	Repairs        string         `cbor:"10,keyasint,omitempty"` // description of corrupt records that were reset
	LineStaysUp    bool           `cbor:"-"`                     // a session ended, and its line is still online

	// IndexIncomplete means that an event without User-Name has only extended the session index, and must be proposed again.
	IndexIncomplete bool `cbor:"-"`

	// The state machine sets Debounced and Queued from the spool.
	Debounced     bool  `cbor:"7,keyasint,omitempty"`
	Queued        int64 `cbor:"8,keyasint,omitempty"` // messages waiting
	SessionsEnded int   `cbor:"9,keyasint,omitempty"` // sessions ended by On or Off
}

// OutcomeNoted is the Outcome of an event that was recorded and required no further action.
const OutcomeNoted = "noted"

// Outcome summarizes the result for logs and metrics as unknown, duplicate, debounced, triggered or noted.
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
