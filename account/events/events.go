// Package events keeps for an account, in order, what has happened to it, and how far each of its webhooks has come.
//
// An event is written by the command that makes the change, so there is neither without the other, and it has the
// same number on all nodes. Package account/events/webhook makes the calls. See doc/design/api.md.
package events

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// Kind is what has happened. The words are stored, and programs go by them.
type Kind string

// The kinds that are not the history's own words for what becomes of a message.
const (
	Accepted    Kind = "accepted"
	Quarantined Kind = "quarantined"
	Refused     Kind = "refused"  // for good
	Deferred    Kind = "deferred" // for now
	Login       Kind = "login"
	Logout      Kind = "logout"
	Status      Kind = "status"

	Gap  Kind = "gap"  // events are missing here; nobody can choose not to hear that
	Test Kind = "test" // stands in no feed
)

// Kinds are those that can be chosen.
func Kinds() []Kind {
	return []Kind{Accepted, Refused, Deferred, Quarantined, "delivered", "collected", "forwarded", "returned",
		"released", "expired", "removed", "restored", "purged", "deleted", Login, Logout, Status}
}

// KindFilter is some kinds; none: all, also those of later releases.
type KindFilter []Kind

// ParseKindFilter reads kinds as people list them.
func ParseKindFilter(names []string) (KindFilter, error) {
	var f KindFilter
	for name := range strings.FieldsSeq(strings.ToLower(strings.ReplaceAll(strings.Join(names, " "), ",", " "))) {
		if !slices.Contains(Kinds(), Kind(name)) {
			return nil, mail.Fail(mail.Invalid, fmt.Sprintf("types: unknown event type %.40q; choose from %s", name, strings.Join(KindFilter(Kinds()).Strings(), ", ")))
		}
		f = append(f, Kind(name))
	}
	slices.Sort(f)
	return slices.Compact(f), nil
}

// Strings are what ParseKindFilter reads.
func (f KindFilter) Strings() []string {
	names := make([]string, len(f))
	for i, k := range f {
		names[i] = string(k)
	}
	return names
}

// Matches reports whether events of a kind are wanted.
func (f KindFilter) Matches(k Kind) bool { return len(f) == 0 || k == Gap || slices.Contains(f, k) }

// Why events are missing: the State of a Gap.
const (
	GapDropped  = "dropped"  // they were too old, or too many
	GapRestored = "restored" // the rows are from a backup: some that were read never happened here
	GapPaused   = "paused"   // none were written for a while
)

// Event is one thing that has happened. It holds nothing that the account's history or pages do not show.
type Event struct {
	Position Position `cbor:"-"`

	At          mail.Time `cbor:"1,keyasint"` // of the command; it never goes back
	Kind        Kind      `cbor:"2,keyasint"`
	DelayMicros int64     `cbor:"3,keyasint,omitempty"` // µs by which it happened earlier

	MessageID string         `cbor:"4,keyasint,omitempty"` // its ID in the history
	Outbound  bool           `cbor:"5,keyasint,omitempty"` // by the account, to others
	From      mail.Address   `cbor:"6,keyasint,omitempty"`
	To        []mail.Address `cbor:"7,keyasint,omitempty"`
	Size      int64          `cbor:"8,keyasint,omitempty"`
	Client    string         `cbor:"9,keyasint,omitempty"` // an address, or with Times a network
	Verdict   string         `cbor:"10,keyasint,omitempty"`
	Score     int64          `cbor:"11,keyasint,omitempty"` // in hundredths
	Reason    string         `cbor:"12,keyasint,omitempty"`
	Reply     string         `cbor:"13,keyasint,omitempty"`
	By        string         `cbor:"14,keyasint,omitempty"`
	Count     int64          `cbor:"15,keyasint,omitempty"` // it stands for so many

	Object string    `cbor:"16,keyasint,omitempty"` // what has another State: account, queue, quota, server, port25 or case
	Name   string    `cbor:"17,keyasint,omitempty"` // which of them
	State  string    `cbor:"18,keyasint,omitempty"`
	Until  mail.Time `cbor:"19,keyasint,omitempty"` // it ends by itself then
}

// FromAttempt is the event of a row of the history, which tells of a time so much before now.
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

// FromHistoryEvent is the event of what became of a message.
func FromHistoryEvent(id mail.ID, e *history.Event) Event {
	kind := e.Kind
	if kind == history.Copied { // his own copy has events of its own
		kind = history.Forwarded
	}
	return Event{Kind: Kind(kind.String()), MessageID: id.String(), To: e.To, By: e.By, Reason: e.Text}
}
