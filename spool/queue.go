// Package spool stores queues and messages, and implements their state transitions. Code that
// keeps stored mail, or records about it, belongs in this folder.
//
// It is a state package: every function works on the kv.Tx or kv.Reader that it is given, and
// takes the time as an argument. machine.Machine applies the transitions in the order of the
// replicated log; all other code reads through [Reader].
//
// Message bodies are reference-counted. Each queue, the trash and a pending DSN hold one reference.
//
// Sub-packages:
//
//	body              message bodies, stored once and in chunks
//	folders           mailbox folders, message flags and POP3 leases
//	history           the outcome of each attempt to send mail to a customer
//	history/recorder  batches rejected attempts from SMTP sessions into the history
//	listing           summaries of bodies, so that message lists do not read the object store
//	queuemetrics      exports the size, state and age of the queues as metrics
package spool

import (
	"strings"
	"time"
	"unicode"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// QueueName identifies a queue. It has one of four forms:
//
//	account/<login>     mail waiting to be pushed to the customer's server
//	mailbox/<login>     the customer's stored mail, which is never pushed
//	quarantine/<login>  the customer's quarantined mail
//	out/<domain>        outbound mail for a remote domain
type QueueName string

const (
	accountPrefix    = "account/"
	mailboxPrefix    = "mailbox/"
	quarantinePrefix = "quarantine/"
	outboundPrefix   = "out/"
)

// AccountQueue returns the queue of mail waiting to be pushed to an account's server.
func AccountQueue(login mail.Login) QueueName { return QueueName(accountPrefix + string(login)) }

// MailboxQueue returns the queue that holds an account's stored mail.
func MailboxQueue(login mail.Login) QueueName { return QueueName(mailboxPrefix + string(login)) }

// InboundQueue returns the account's MailboxQueue if inMailbox is set, and its AccountQueue otherwise. See
// directory.Destination.InMailbox.
func InboundQueue(login mail.Login, inMailbox bool) QueueName {
	if inMailbox {
		return MailboxQueue(login)
	}
	return AccountQueue(login)
}

// QuarantineQueue returns the queue that holds an account's quarantined mail.
func QuarantineQueue(login mail.Login) QueueName { return QueueName(quarantinePrefix + string(login)) }

// OutboundQueue returns the queue of mail for a remote domain.
func OutboundQueue(domain mail.Domain) QueueName { return QueueName(outboundPrefix + string(domain)) }

// Login returns the account that owns the queue, or "" for an outbound queue.
func (q QueueName) Login() mail.Login {
	for _, prefix := range [...]string{accountPrefix, mailboxPrefix, quarantinePrefix, deletedPrefix} {
		if s, ok := strings.CutPrefix(string(q), prefix); ok {
			return mail.Login(s)
		}
	}
	return ""
}

// Domain returns the domain of an outbound queue, or "" for any other queue.
func (q QueueName) Domain() mail.Domain {
	if s, ok := strings.CutPrefix(string(q), outboundPrefix); ok {
		return mail.Domain(s)
	}
	return ""
}

// IsPushed reports whether the queue's mail is delivered by SMTP. Mail in other queues stays until it is removed,
// so they are never scheduled and have no delivery to hold.
func (q QueueName) IsPushed() bool { return q.IsAccount() || q.IsOutbound() }

// IsFetchable reports whether the customer can fetch the queue's mail, for example by POP3.
func (q QueueName) IsFetchable() bool { return q.IsAccount() || q.IsMailbox() }

// IsMailbox reports whether q is a MailboxQueue.
func (q QueueName) IsMailbox() bool { return strings.HasPrefix(string(q), mailboxPrefix) }

// IsQuarantine reports whether q is a QuarantineQueue. A quarantine has its own size limit and is not charged to
// the quota. Its mail expires without notification.
func (q QueueName) IsQuarantine() bool { return strings.HasPrefix(string(q), quarantinePrefix) }

// IsAccount reports whether q is an AccountQueue, which is pushed to a customer's server.
func (q QueueName) IsAccount() bool { return strings.HasPrefix(string(q), accountPrefix) }

// IsOutbound reports whether q is an OutboundQueue.
func (q QueueName) IsOutbound() bool { return strings.HasPrefix(string(q), outboundPrefix) }

// hasExpiry reports whether the messages in q have an expiry time.
func (q QueueName) hasExpiry() bool { return q.IsOutbound() || q.IsQuarantine() }

// Valid reports whether q has one of the four forms of a QueueName and contains no control characters, which could
// make a key ambiguous or split a log line.
func (q QueueName) Valid() bool {
	return (q.Login() != "" || q.Domain() != "") && !q.IsDeleted() && !strings.ContainsFunc(string(q), unicode.IsControl)
}

// checkDeliverable returns an error if q is invalid or a quarantine. A quarantine is never pushed, so holds,
// suspensions and delivery problems do not apply to it. Builds without quarantine support also reject such names,
// so replicas agree in a mixed-version cluster.
func (q QueueName) checkDeliverable() error {
	if !q.Valid() {
		return invalidf("%q is not a queue", q)
	}
	if q.IsQuarantine() {
		return invalidf("%s is a quarantine and is never delivered; release or remove its messages", q)
	}
	return nil
}

// Queue is the record of one queue: its totals, schedule and claim. The fields that RouteState has too are the state of
// the queue's only route, or a copy from the worst of several.
type Queue struct {
	Name     QueueName `cbor:"-"`
	Messages int64     `cbor:"1,keyasint,omitempty"`
	Bytes    int64     `cbor:"2,keyasint,omitempty"`

	Next  mail.Time `cbor:"3,keyasint,omitempty"` // time of the next attempt; 0 if empty, held indefinitely or never pushed
	Cause Cause     `cbor:"4,keyasint,omitempty"` // cause of the next attempt

	Claim    *ActiveClaim `cbor:"5,keyasint,omitempty"` // the current session's claim, possibly expired; nil if there is none
	Failing  bool         `cbor:"6,keyasint,omitempty"` // an attempt has failed since the last success or login
	Failures int          `cbor:"7,keyasint,omitempty"` // see RouteState

	LastAttempt mail.Time `cbor:"8,keyasint,omitempty"` // when the last attempt began
	LastCause   Cause     `cbor:"9,keyasint,omitempty"`
	LastOutcome Outcome   `cbor:"10,keyasint,omitempty"`
	LastReason  string    `cbor:"11,keyasint,omitempty"` // the remote server's reply or the network error
	LastRemote  string    `cbor:"12,keyasint,omitempty"` // address and port of the last attempt
	LastSuccess mail.Time `cbor:"13,keyasint,omitempty"` // when a message was last delivered
	LastBanner  string    `cbor:"14,keyasint,omitempty"`

	LastLogin        mail.Time `cbor:"15,keyasint,omitempty"` // last login event, even if it was debounced
	LastLoginTrigger mail.Time `cbor:"16,keyasint,omitempty"` // last login that started an attempt
	Debounced        int64     `cbor:"17,keyasint,omitempty"` // logins debounced since LastLoginTrigger

	Hold *Hold `cbor:"18,keyasint,omitempty"` // hold on the whole queue; nil if there is none

	// PendingCause is the most urgent trigger that arrived during the current session. If the session fails or the
	// cause is urgent, the queue is retried immediately afterward. CauseBackoff waits for its backoff instead.
	PendingCause Cause `cbor:"19,keyasint,omitempty"`
	// ReservedUntil blocks new claims until this time. It keeps another session from starting while an operator's
	// action or a TakeOver waits for the current session to end.
	ReservedUntil mail.Time `cbor:"20,keyasint,omitempty"`

	Held int64 `cbor:"21,keyasint,omitempty"` // number of messages that are held individually

	RetryAt      mail.Time   `cbor:"22,keyasint,omitempty"` // see RouteState
	WorksOffline bool        `cbor:"23,keyasint,omitempty"`
	FastRetryAt  mail.Time   `cbor:"24,keyasint,omitempty"`
	Refusals     Refusals    `cbor:"25,keyasint,omitzero"` // in a split queue, those of ATRN sessions
	Concurrency  Concurrency `cbor:"26,keyasint,omitzero"` // unused in a split queue

	LastFault fault.Info `cbor:"27,keyasint,omitzero"` // describes LastReason, unless that is a 2xx reply; read it with Fault

	// Every message up to LastSeenID was tried, is held or has a schedule, so an attempt for new mail may begin after it.
	// EarliestRetry is when the first of them is due, as in Finish. Both are 0 if the attempt must read the whole
	// queue, and in a split queue. They need PositionVersion.
	LastSeenID    mail.ID   `cbor:"28,keyasint,omitempty"`
	EarliestRetry mail.Time `cbor:"29,keyasint,omitempty"`

	unsaved queueChanges `cbor:"-"`
}

// Hold records who stopped delivery of a queue or message, why, and until when.
type Hold struct {
	By     string    `cbor:"1,keyasint"`
	Reason string    `cbor:"2,keyasint,omitempty"`
	At     mail.Time `cbor:"3,keyasint"`
	Until  mail.Time `cbor:"4,keyasint,omitempty"` // 0 means until it is released

	Rule  RuleHold `cbor:"5,keyasint,omitempty"`
	Virus string   `cbor:"6,keyasint,omitempty"` // the virus that a rescan has found in the message; needs RescanVersion
}

// RuleHold says what ends the hold of an operator rule. It is 0 for other holds, and before RuleHoldVersion. The values
// are stored and must not change.
type RuleHold uint8

// The values of RuleHold.
const (
	UntilReleased RuleHold = 1 // an operator releases the message
	UntilRuleEnds RuleHold = 2 // the message is released when the rule ends
)

// RuleHoldVersion is the protocol version that introduced Hold.Rule.
const RuleHoldVersion = 25

// ActiveClaim is a delivery session's lock on a queue. No other session may deliver the queue's mail before Until.
type ActiveClaim struct {
	Node    string    `cbor:"1,keyasint"`
	Session uint64    `cbor:"2,keyasint"`
	Since   mail.Time `cbor:"3,keyasint"`
	Until   mail.Time `cbor:"4,keyasint"`
	Cause   Cause     `cbor:"5,keyasint"`
	Recalls []Recall  `cbor:"6,keyasint,omitempty"`
}

// Outcome is how a delivery attempt ended.
type Outcome uint8

// The outcomes. The values are stored and must not change.
const (
	OutcomeNone        Outcome = 0
	OutcomeDone        Outcome = 1 // connected, and the server replied
	OutcomeFailed      Outcome = 2 // the remote server was unreachable or refused the session
	OutcomeLost        Outcome = 3 // the connection was lost during the session
	OutcomeNothingSent Outcome = 4 // all mail was held or not yet due, or the session was stopped first
	OutcomeExpired     Outcome = 5 // the claim expired before the session reported a result
)

// IsFailure reports whether the outcome shows that the remote server is unavailable.
func (o Outcome) IsFailure() bool { return o == OutcomeFailed || o == OutcomeLost }

// IsInconclusive reports whether the attempt revealed nothing about the remote server, so that its known
// reachability and last reply remain valid.
func (o Outcome) IsInconclusive() bool { return o == OutcomeNothingSent || o == OutcomeExpired }

var outcomeNames = [...]string{"", "done", "failed", "lost", "nothing", "expired"}

// String returns the outcome's name, as used in logs and JSON.
func (o Outcome) String() string {
	if int(o) < len(outcomeNames) {
		return outcomeNames[o]
	}
	return "unknown"
}

// Settings holds the spool's intervals and lifetimes. They are replicated, so that all nodes use the same values.
type Settings struct {
	Retry            time.Duration `cbor:"1,keyasint"` // retry interval of account queues (guarantee B3)
	SweepInterval    time.Duration `cbor:"2,keyasint"` // time between full sweeps (guarantee B4)
	LoginWindow      time.Duration `cbor:"3,keyasint"` // debounce window for logins (guarantee B6)
	OutboundRetryMin time.Duration `cbor:"4,keyasint"` // first outbound retry interval; doubles after each failure
	OutboundRetryMax time.Duration `cbor:"5,keyasint"`
	OutboundLifetime time.Duration `cbor:"6,keyasint"` // queue lifetime of outbound mail
	StageTTL         time.Duration `cbor:"7,keyasint"` // how long a staged body waits for its envelope
	TrashRetention   time.Duration `cbor:"8,keyasint"` // how long removed mail can be restored
}

// DefaultSettings returns the default settings, on which doc/reference/guarantees.md is based.
func DefaultSettings() Settings {
	return Settings{
		Retry:            20 * time.Minute,
		SweepInterval:    4 * time.Hour,
		LoginWindow:      20 * time.Minute,
		OutboundRetryMin: 5 * time.Minute,
		OutboundRetryMax: 4 * time.Hour,
		OutboundLifetime: 5 * 24 * time.Hour,
		StageTTL:         time.Hour,
		TrashRetention:   72 * time.Hour,
	}
}
