// Package events stores an ordered [Feed] of [Event] records for each account, and the [Position] that each webhook
// ([Hook]) has reached. [Reader] reads the records, and each [Command] changes them.
//
// An event is written by the command that causes it, so the two are atomic and the event has the same number on all
// nodes. Package account/events/webhook sends the HTTP requests. See doc/design/api.md.
package events

import (
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// Kind is the type of an event. The values are stored, and API clients depend on them.
type Kind string

// Event kinds. The kinds for the later handling of a message are the names of history.EventKind.
const (
	Accepted    Kind = "accepted"
	Quarantined Kind = "quarantined"
	Refused     Kind = "refused"  // rejected permanently
	Deferred    Kind = "deferred" // rejected temporarily
	Login       Kind = "login"
	Logout      Kind = "logout"
	Status      Kind = "status"
	Outage      Kind = "outage"  // the account's server has been down for the time that it chose
	Resumed     Kind = "resumed" // that server accepts mail again

	Gap  Kind = "gap"  // events are missing here; cannot be filtered out
	Test Kind = "test" // never stored in a feed
)

// Kinds returns the kinds that a KindFilter can select.
func Kinds() []Kind {
	return []Kind{Accepted, Refused, Deferred, Quarantined, "delivered", "collected", "forwarded", "returned",
		"released", "expired", "removed", "restored", "purged", "deleted", "skipped", "rescanned", Login, Logout, Status, Outage, Resumed}
}

// KindFilter selects event kinds. An empty filter selects all kinds, including any added in later releases.
type KindFilter []Kind

// ParseKindFilter parses kind names. Each element may hold several names, separated by commas or spaces.
func ParseKindFilter(names []string) (KindFilter, error) {
	var f KindFilter
	for name := range strings.FieldsSeq(strings.ToLower(strings.ReplaceAll(strings.Join(names, " "), ",", " "))) {
		if !slices.Contains(Kinds(), Kind(name)) {
			return nil, mail.InvalidField("types", "unknown event type %.40q; choose from %s", name, strings.Join(KindFilter(Kinds()).Strings(), ", "))
		}
		f = append(f, Kind(name))
	}
	slices.Sort(f)
	return slices.Compact(f), nil
}

// Strings returns the kind names in the form that ParseKindFilter accepts.
func (f KindFilter) Strings() []string {
	names := make([]string, len(f))
	for i, k := range f {
		names[i] = string(k)
	}
	return names
}

// Matches reports whether the filter selects events of kind k.
func (f KindFilter) Matches(k Kind) bool { return len(f) == 0 || k == Gap || slices.Contains(f, k) }

// Reasons for missing events, used as the State of a Gap event.
const (
	GapDropped  = "dropped"  // the events exceeded the age or count limit
	GapRestored = "restored" // a backup was restored, undoing events that the client has read
	GapPaused   = "paused"   // no events were recorded for a while
)

// Event is one entry in an account's feed. It contains only data that the account's history or the portal also
// shows.
type Event struct {
	Position Position `cbor:"-"`

	At          mail.Time `cbor:"1,keyasint"` // time of the command; never decreases
	Kind        Kind      `cbor:"2,keyasint"`
	DelayMicros int64     `cbor:"3,keyasint,omitempty"` // microseconds by which the occurrence preceded At

	MessageID string         `cbor:"4,keyasint,omitempty"` // the message's ID in the history
	Outbound  bool           `cbor:"5,keyasint,omitempty"` // the account sent the message
	From      mail.Address   `cbor:"6,keyasint,omitempty"`
	To        []mail.Address `cbor:"7,keyasint,omitempty"`
	Size      int64          `cbor:"8,keyasint,omitempty"`
	Client    string         `cbor:"9,keyasint,omitempty"` // client IP address, or a network if Count is set
	Verdict   string         `cbor:"10,keyasint,omitempty"`
	Score     int64          `cbor:"11,keyasint,omitempty"` // in hundredths
	Reason    string         `cbor:"12,keyasint,omitempty"`
	Reply     string         `cbor:"13,keyasint,omitempty"`
	By        string         `cbor:"14,keyasint,omitempty"`
	Count     int64          `cbor:"15,keyasint,omitempty"` // number of occurrences that this event summarizes

	Object string    `cbor:"16,keyasint,omitempty"` // what changed its State: account, queue, quota, server, port25 or case
	Name   string    `cbor:"17,keyasint,omitempty"` // name of that object
	State  string    `cbor:"18,keyasint,omitempty"`
	Until  mail.Time `cbor:"19,keyasint,omitempty"` // when State ends automatically

	Since   mail.Time `cbor:"20,keyasint,omitempty"` // when an outage began
	Waiting int64     `cbor:"21,keyasint,omitempty"` // the messages that are queued during or after it; Size is their total
}

// FromAttempt returns the event for an SMTP transaction in the history that occurred delayMicros ago.
func FromAttempt(p history.AttemptID, a *history.Attempt, delayMicros int64) Event {
	e := Event{Kind: Accepted, DelayMicros: delayMicros, MessageID: p.String(), Outbound: a.Outbound, From: a.From, To: a.To, Size: a.Size,
		Verdict: a.Verdict.String(), Score: a.Score, Reason: a.Reason, Reply: a.Reply, Count: a.Count}
	switch a.Verdict {
	case history.Quarantine:
		e.Kind = Quarantined
	case history.Reject:
		e.Kind = Refused
	case history.Defer:
		e.Kind = Deferred
	}
	if a.Count > 0 && a.Client.IsValid() {
		e.Client = netip.PrefixFrom(a.Client, int(a.PrefixBits)).Masked().String()
	} else if a.Client.IsValid() {
		e.Client = a.Client.String()
	}
	return e
}

// FromHistoryEvent returns the event for a later step in a message's history, such as its delivery.
func FromHistoryEvent(id mail.ID, e *history.Event) Event {
	kind := e.Kind
	if kind == history.Copied { // the customer's own copy has separate events
		kind = history.Forwarded
	}
	return Event{Kind: Kind(kind.String()), MessageID: id.String(), To: e.To, By: e.By, Reason: e.Text}
}

// isAttempt reports whether the event comes from FromAttempt.
func (e *Event) isAttempt() bool { return e.Verdict != "" }

// IsFrom reports whether the event was published for a given history entry of its message.
func (e *Event) IsFrom(entry history.Entry) bool {
	if e.isAttempt() {
		return e.Outbound == entry.Outbound && slices.Equal(e.To, entry.To)
	}
	return slices.ContainsFunc(entry.Events, func(event history.Event) bool {
		published := FromHistoryEvent(entry.AttemptID.ID, &event)
		return e.Kind == published.Kind && e.Reason == published.Reason && slices.Equal(e.To, published.To)
	})
}

// AsEntry returns a history entry with only the recipients and the outcome of this event, whose message has the given ID.
func (e *Event) AsEntry(id history.AttemptID) history.Entry {
	a := history.Attempt{To: e.To, Outbound: e.Outbound}
	if e.isAttempt() {
		a.Verdict, _ = history.ParseVerdict(e.Verdict) // FromAttempt stores a valid name
		return history.NewEntry(id, a)
	}
	kind, _ := history.ParseEventKind(string(e.Kind)) // as does FromHistoryEvent
	return history.NewEntry(id, a, history.Event{Kind: kind, To: e.To, By: e.By, Text: e.Reason})
}
