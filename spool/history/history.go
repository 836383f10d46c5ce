// Package history records the outcome of each attempt to send mail to or from a customer. [Writer] stores each
// [Attempt] and [Event], and [Reader] returns each [Entry] that matches a [Query].
//
// An attempt has one record. It is written in the same batch as the message, or by [RecordRefusals] if the attempt
// was refused. Later events for an accepted message are separate small records that are merged on reading, so that
// writing needs no reads.
//
// Failed delivery attempts that will be retried are recorded in the queue, not here.
package history

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// Limits on the contents of one record.
const (
	MaxTextBytes  = 300 // length of a reason, name, subject or reply text
	MaxRecipients = 100 // recipient addresses stored for a refused attempt
)

// Verdict is the decision about an attempt. The values are stored and must not change.
type Verdict uint8

// The verdicts.
const (
	Accept     Verdict = 0
	Tag        Verdict = 1 // accepted and tagged
	Quarantine Verdict = 2 // accepted into the quarantine
	Reject     Verdict = 3 // refused permanently (5xx)
	Defer      Verdict = 4 // refused temporarily (4xx)
)

var verdictNames = [...]string{"accept", "tag", "quarantine", "reject", "defer"}

// String returns the verdict's name, as used in commands and JSON.
func (v Verdict) String() string { return nameOf(verdictNames[:], int(v)) }

// ParseVerdict parses a name returned by Verdict.String.
func ParseVerdict(s string) (Verdict, error) {
	i, err := parseName("verdict", verdictNames[:], s)
	return Verdict(i), err
}

// IsRefusal reports whether the message was rejected or deferred.
func (v Verdict) IsRefusal() bool { return v == Reject || v == Defer }

// EventKind is what happened to an accepted message. The values are stored and must not change.
type EventKind uint8

// The kinds of event.
const (
	Delivered   EventKind = 1  // the destination server accepted it
	Bounced     EventKind = 2  // delivery failed permanently, with a DSN if one was requested
	Removed     EventKind = 3  // an operator or the customer removed it from the queue
	Restored    EventKind = 4  // requeued after it was removed or bounced
	Released    EventKind = 5  // released from the quarantine
	Expired     EventKind = 6  // expired from the quarantine
	Purged      EventKind = 7  // deleted permanently
	Quarantined EventKind = 8  // quarantined on arrival, for only some recipients
	Forwarded   EventKind = 9  // forwarded on arrival; the new addresses are listed as recipients too
	Copied      EventKind = 10 // like Forwarded, but the customer also kept a copy
	Collected   EventKind = 11 // fetched by the customer
	Deleted     EventKind = 12 // deleted from a folder by the customer
	Skipped     EventKind = 13 // destinations of a forward got no copy, or a full mailbox kept none
	Rescanned   EventKind = 14 // the filter changed its verdict while the message was waiting
	Unconfirmed EventKind = 15 // sent in full, but the final reply was lost, so the server may have received it
)

var eventKindNames = [...]string{"", "delivered", "returned", "removed", "restored", "released", "expired", "purged", "quarantined", "forwarded", "copied",
	"collected", "deleted", "skipped", "rescanned", "unconfirmed"}

// String returns the event kind's name, as used in JSON.
func (k EventKind) String() string { return nameOf(eventKindNames[:], int(k)) }

// ParseEventKind parses a name returned by EventKind.String.
func ParseEventKind(s string) (EventKind, error) {
	i, err := parseName("event", eventKindNames[:], s)
	return EventKind(i), err
}

// State is the current status of an attempt, summarized over all its recipients.
type State uint8

// The states. If recipients differ, statePriority selects the state of the attempt; see stateOf.
const (
	AnyState     State = iota
	StateWaiting       // in the customer's queue or mailbox
	StateDelivered
	StateBounced // for some or all recipients
	StateRemoved
	StateQuarantined
	StateExpired // expired from the quarantine
	StateRefused // never accepted
)

var stateNames = [...]string{"", "waiting", "delivered", "returned", "removed", "quarantined", "expired", "refused"}

// String returns the state's name, as used in commands and JSON.
func (s State) String() string { return nameOf(stateNames[:], int(s)) }

// ParseState parses a name returned by State.String. The empty string is AnyState.
func ParseState(s string) (State, error) {
	i, err := parseName("state", stateNames[:], s)
	return State(i), err
}

func nameOf(names []string, i int) string {
	if i < len(names) {
		return names[i]
	}
	return "unknown"
}

func parseName(label string, names []string, s string) (int, error) {
	for i, n := range names {
		if n == s {
			return i, nil
		}
	}
	return 0, mail.Fail(mail.Invalid, label+" "+strconv.Quote(s)+" is unknown; use "+strings.TrimPrefix(strings.Join(names, ", "), ", "))
}

// Attempt is one attempt to send a message to an account or, if Outbound is set, from an account. If Count is set,
// it is an aggregate of many similar attempts.
type Attempt struct {
	Login   mail.Login     `cbor:"1,keyasint,omitempty"` // empty if it was refused before an account was identified
	From    mail.Address   `cbor:"2,keyasint,omitempty"`
	To      []mail.Address `cbor:"3,keyasint,omitempty"`
	Client  netip.Addr     `cbor:"4,keyasint,omitempty"`
	Helo    string         `cbor:"5,keyasint,omitempty"`
	Size    int64          `cbor:"6,keyasint,omitempty"` // 0 if it was refused before the size was known
	Verdict Verdict        `cbor:"7,keyasint,omitempty"`
	Score   int64          `cbor:"8,keyasint,omitempty"`  // in hundredths: 735 is 7.35
	Reason  string         `cbor:"9,keyasint,omitempty"`  // human-readable reason for the verdict
	Reply   string         `cbor:"10,keyasint,omitempty"` // the SMTP reply to the client, if it was refused

	// Age is the time from the attempt, or the last attempt of an aggregate, to the command.
	Age int64 `cbor:"11,keyasint,omitempty"` // in microseconds

	// Count, if not 0, is the number of attempts that were aggregated because there were too many to record
	// individually. They share Login, Verdict, Reason, Cause and the first PrefixBits bits of Client.
	Count      int64 `cbor:"12,keyasint,omitempty"`
	PrefixBits uint8 `cbor:"13,keyasint,omitempty"`
	Duration   int64 `cbor:"14,keyasint,omitempty"` // microseconds from the first to the last aggregated attempt

	Outbound bool `cbor:"15,keyasint,omitempty"` // the account is the sender

	Cause Cause `cbor:"16,keyasint,omitzero"` // of Reason

	Headers Headers `cbor:"-"` // empty if it was refused before DATA; logged by RecordTracedRefusals

	// NoUserForward means that neither the attempt nor its events name a destination of a user's forward. It is never set
	// before protocol version 25, which began to record those only in the user's own history.
	NoUserForward bool `cbor:"-"`

	// Fingerprint identifies the near-duplicates of the message, so that its recipient can report it. It is binary and
	// contains no text. It is empty if the message cannot be reported, and before FingerprintVersion.
	Fingerprint string `cbor:"-"`
}

// Arrival holds what the history records about a new message in addition to its envelope.
type Arrival struct {
	Client    netip.Addr `cbor:"1,keyasint,omitempty"`
	Helo      string     `cbor:"2,keyasint,omitempty"`
	Decisions []Decision `cbor:"3,keyasint,omitempty"` // parallel to the message's targets; empty means Accept for all

	Forwards []Forward `cbor:"4,keyasint,omitempty"`

	Submitter mail.Login `cbor:"-"` // the sending customer, for the operator rules on the receiving node

	Headers Headers `cbor:"5,keyasint,omitzero"`

	Fingerprint []byte `cbor:"6,keyasint,omitempty"` // as in Attempt, for the targets with Decision.HasFingerprint
}

// Forward records that an account forwarded the mail for the recipient From.
type Forward struct {
	Login    mail.Login     `cbor:"1,keyasint"`
	From     mail.Address   `cbor:"2,keyasint"`
	To       []mail.Address `cbor:"3,keyasint"`           // the forwarding addresses
	KeepCopy bool           `cbor:"4,keyasint,omitempty"` // the original recipient also gets the message

	Skipped []mail.Address `cbor:"5,keyasint,omitempty"` // the destinations that get no copy

	Hops []Hop `cbor:"6,keyasint,omitempty"` // what each login's history shows; empty before protocol version 25
}

// Hop is the part of a Forward that one account or user mailbox is responsible for. If it leads to another hop, it names
// that hop's address instead of its destinations. The fields are as in Forward.
type Hop struct {
	Login    mail.Login     `cbor:"1,keyasint"`
	From     mail.Address   `cbor:"2,keyasint"`
	To       []mail.Address `cbor:"3,keyasint,omitempty"`
	KeepCopy bool           `cbor:"4,keyasint,omitempty"`
	Skipped  []mail.Address `cbor:"5,keyasint,omitempty"`
}

// Equal reports whether two hops forward the same address to the same destinations.
func (h Hop) Equal(o Hop) bool {
	return h.From == o.From && h.Login == o.Login && slices.Equal(h.To, o.To)
}

// Decision is the filter's decision for one target of a message.
type Decision struct {
	Verdict Verdict `cbor:"1,keyasint,omitempty"`
	Score   int64   `cbor:"2,keyasint,omitempty"` // in hundredths, as in Attempt
	Reason  string  `cbor:"3,keyasint,omitempty"`
	Cause   Cause   `cbor:"4,keyasint,omitzero"`

	HasFingerprint bool `cbor:"5,keyasint,omitempty"` // the target's record gets Arrival.Fingerprint
}

// Decision returns the decision for target i. The default is Accept.
func (a *Arrival) Decision(i int) Decision {
	if i < len(a.Decisions) {
		return a.Decisions[i]
	}
	return Decision{}
}

// Event records something that happened to an accepted message, or to some of its recipients.
type Event struct {
	At   mail.Time
	Kind EventKind
	To   []mail.Address // nil means all recipients
	By   string         // the remote server or the acting user
	Text string         // the server's reply, or the reason
	Note Note           // read it through Explain

	// LastFailureAt and LastFailure are the time and reason of the last failed attempt before a delivery.
	LastFailureAt mail.Time // 0 if no attempt failed
	LastFailure   string

	// Fault describes the LastFailure of a delivery, or the Text of a bounce. It is zero before CauseVersion, and its
	// Fallback is not stored.
	Fault fault.Info
}

// AttemptID identifies an attempt by the ID from the command that recorded it and, for RecordRefusals, its sequence
// number in that command.
type AttemptID struct {
	ID  mail.ID
	Seq uint16 // 0 if ID is the ID of a message
}

// String returns the ID, followed by a hyphen and Seq unless that is 0, as in "000000000S002-3".
func (a AttemptID) String() string {
	if a.Seq == 0 {
		return a.ID.String()
	}
	return a.ID.String() + "-" + strconv.Itoa(int(a.Seq))
}

// ParseAttemptID parses the format returned by AttemptID.String.
func ParseAttemptID(s string) (AttemptID, error) {
	text, number, hasSeq := strings.Cut(s, "-")
	id, err := mail.ParseID(text)
	if err != nil || !hasSeq {
		return AttemptID{ID: id}, err
	}
	n, err := strconv.ParseUint(number, 10, 16)
	if err != nil || n == 0 {
		return AttemptID{}, mail.Fail(mail.Invalid, strconv.Quote(s)+" is not a history ID; use ID or ID-NUMBER")
	}
	return AttemptID{id, uint16(n)}, nil
}
