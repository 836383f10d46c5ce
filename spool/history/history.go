// Package history tells what became of each attempt to send a customer mail.
//
// An attempt has one row, written in the same batch as the message itself, or by a Note where
// it was refused. What happens to an accepted message later stands in small rows beside its
// own, and is merged when somebody reads: nothing is read in order to write.
//
// Attempts to push a message that fail and are made again stand in its queue, not here.
package history

import (
	"net/netip"
	"strconv"
	"strings"

	"bsmtpd/mail"
)

// Bounds of what one row keeps.
const (
	MaxTextBytes  = 300 // of a reason, a name or a server's words
	MaxRecipients = 100 // recipients of a refused attempt that are kept by name
)

// Verdict is what was decided about an attempt; numbers are stored.
type Verdict uint8

// The verdicts.
const (
	Accept     Verdict = 0
	Tag        Verdict = 1 // accepted, and marked
	Quarantine Verdict = 2 // accepted, and kept back
	Reject     Verdict = 3 // refused for good: 5xx
	Defer      Verdict = 4 // refused for now: 4xx
)

var verdictNames = [...]string{"accept", "tag", "quarantine", "reject", "defer"}

// String is the verdict's name in commands and JSON.
func (v Verdict) String() string { return nameOf(verdictNames[:], int(v)) }

// ParseVerdict reads what String wrote.
func ParseVerdict(s string) (Verdict, error) {
	i, err := parseName("verdict", verdictNames[:], s)
	return Verdict(i), err
}

// IsRefusal reports whether the sender kept the message.
func (v Verdict) IsRefusal() bool { return v == Reject || v == Defer }

// EventKind happened to an accepted message; numbers are stored.
type EventKind uint8

// What can happen.
const (
	Delivered   EventKind = 1  // the customer's server took it
	Bounced     EventKind = 2  // it was given up, and its sender told if he wants to be
	Removed     EventKind = 3  // an operator or the customer took it out of the queue
	Restored    EventKind = 4  // what was removed or returned is in the queue again
	Released    EventKind = 5  // it left the quarantine for the queue
	Expired     EventKind = 6  // its time in the quarantine was over
	Purged      EventKind = 7  // it was removed for good
	Quarantined EventKind = 8  // when it came, for some of its recipients alone
	Forwarded   EventKind = 9  // when it came, to others who are recipients, too
	Copied      EventKind = 10 // the same, and the customer got it as well
	Collected   EventKind = 11 // the customer has come and got it
	Deleted     EventKind = 12 // he has thrown it away, out of a folder
)

var eventKindNames = [...]string{"", "delivered", "returned", "removed", "restored", "released", "expired", "purged", "quarantined", "forwarded", "copied",
	"collected", "deleted"}

// String is its name in JSON.
func (k EventKind) String() string { return nameOf(eventKindNames[:], int(k)) }

// State is how an attempt stands now, for all of its recipients together.
type State uint8

// The states. Of several recipients the one that has most to tell decides: see stateOf.
const (
	AnyState         State = iota
	StateWaiting           // in the customer's queue or mailbox
	StateDelivered         //
	StateBounced           // to its sender, as a whole or in part
	StateRemoved           //
	StateQuarantined       //
	StateExpired           // in the quarantine
	StateRefused           // never accepted
)

var stateNames = [...]string{"", "waiting", "delivered", "returned", "removed", "quarantined", "expired", "refused"}

// String is the state's name in commands and JSON.
func (s State) String() string { return nameOf(stateNames[:], int(s)) }

// ParseState reads what String wrote; "" is AnyState.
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

// Attempt is one attempt to send an account a message, or of an account to send one to others, or, with Times, many of one kind.
type Attempt struct {
	Login   mail.Login     `cbor:"1,keyasint,omitempty"` // empty: refused before a customer was named
	From    mail.Address   `cbor:"2,keyasint,omitempty"`
	To      []mail.Address `cbor:"3,keyasint,omitempty"`
	Client  netip.Addr     `cbor:"4,keyasint,omitempty"`
	Helo    string         `cbor:"5,keyasint,omitempty"`
	Size    int64          `cbor:"6,keyasint,omitempty"` // 0: it was refused before it was known
	Verdict Verdict        `cbor:"7,keyasint,omitempty"`
	Score   int64          `cbor:"8,keyasint,omitempty"`  // in hundredths: 735 is 7.35
	Reason  string         `cbor:"9,keyasint,omitempty"`  // our own words, for people
	Reply   string         `cbor:"10,keyasint,omitempty"` // what the sender's server was told, if it was refused

	// Age is how long before the command it happened, the last of several.
	Age int64 `cbor:"11,keyasint,omitempty"` // µs

	// Times: so many attempts that were not written down one by one, for there were too many.
	// They have Login, Verdict and Reason in common, and a Client within so many Bits.
	Count      int64 `cbor:"12,keyasint,omitempty"`
	PrefixBits uint8 `cbor:"13,keyasint,omitempty"`
	Duration   int64 `cbor:"14,keyasint,omitempty"` // µs from the first to the last

	Outbound bool `cbor:"15,keyasint,omitempty"` // the account has sent it to others
}

// Arrival is what is told of a message beside its envelope.
type Arrival struct {
	Client    netip.Addr `cbor:"1,keyasint,omitempty"`
	Helo      string     `cbor:"2,keyasint,omitempty"`
	Decisions []Decision `cbor:"3,keyasint,omitempty"` // as the message's targets; none: it was accepted for all

	Forwards []Forward `cbor:"4,keyasint,omitempty"`

	Submitter mail.Login `cbor:"-"` // the customer who sends it, for the rules of the node that takes it
}

// Forward is a recipient whose mail an account has forwarded.
type Forward struct {
	Login    mail.Login     `cbor:"1,keyasint"`
	From     mail.Address   `cbor:"2,keyasint"`
	To       []mail.Address `cbor:"3,keyasint"`           // others
	KeepCopy bool           `cbor:"4,keyasint,omitempty"` // he gets it, too
}

// Decision is what was decided for one target of a message.
type Decision struct {
	Verdict Verdict `cbor:"1,keyasint,omitempty"`
	Score   int64   `cbor:"2,keyasint,omitempty"` // see Attempt
	Reason  string  `cbor:"3,keyasint,omitempty"`
}

// Decision is that of target i.
func (a *Arrival) Decision(i int) Decision {
	if i < len(a.Decisions) {
		return a.Decisions[i]
	}
	return Decision{}
}

// Event is what became of an accepted message, or of some of its recipients.
type Event struct {
	At   mail.Time
	Kind EventKind
	To   []mail.Address // nil: all
	By   string         // the other server, or who did it
	Text string         // of the server, or the reason

	// What kept them until they were delivered: the last attempt that had failed, and what was said then.
	LastFailureAt mail.Time // 0: there was none
	LastFailure   string
}

// AttemptID names an attempt: the command that wrote it down, and for one of a Note its number there.
type AttemptID struct {
	ID  mail.ID
	Seq uint16 // 0: a message, whose ID it is
}

// String is the ID, and the number behind a hyphen: "000000000S002-3".
func (a AttemptID) String() string {
	if a.Seq == 0 {
		return a.ID.String()
	}
	return a.ID.String() + "-" + strconv.Itoa(int(a.Seq))
}

// ParseAttemptID reads what String wrote.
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
