package spool

import (
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// Action is an operator's action on messages. The values are stored and must not change.
type Action uint8

// The actions that an Act can perform.
const (
	ActHold    Action = 1 // keep the message without attempting delivery
	ActRelease Action = 2 // lift the hold and attempt delivery
	ActRetry   Action = 3 // attempt delivery now
	ActBounce  Action = 4 // cancel delivery and notify the sender
	ActRemove  Action = 5 // move to the trash for Settings.TrashRetention, without a DSN
	ActRequeue Action = 6 // restore from the trash
	ActPurge   Action = 7 // delete permanently from the trash
)

var actionNames = [...]string{"", "hold", "release", "retry", "bounce", "remove", "requeue", "purge"}

// String returns the action's name, as used in commands and the audit log.
func (a Action) String() string {
	if int(a) < len(actionNames) {
		return actionNames[a]
	}
	return "unknown"
}

// AppliesToTrash reports whether the action applies to mail in the trash rather than to queued mail.
func (a Action) AppliesToTrash() bool { return a == ActRequeue || a == ActPurge }

// stopsDelivery reports whether a message must not be in transit when the action is applied.
func (a Action) stopsDelivery() bool { return a == ActHold || a == ActBounce || a == ActRemove }

// Item identifies one message in one queue.
type Item struct {
	Queue QueueName `cbor:"1,keyasint"`
	ID    mail.ID   `cbor:"2,keyasint"`
}

// Act is the command that performs one action on at most MaxItems messages. Items that no longer exist are skipped
// and counted.
type Act struct {
	Action Action `cbor:"1,keyasint"`
	Items  []Item `cbor:"2,keyasint"`
	By     string `cbor:"3,keyasint"`
	Reason string `cbor:"4,keyasint,omitempty"`
	Filter string `cbor:"5,keyasint,omitempty"` // how Items were selected, for the audit log
}

// ActResult is the result of an Act.
type ActResult struct {
	Done    int      `cbor:"1,keyasint,omitempty"`
	Missing int      `cbor:"2,keyasint,omitempty"` // items that no longer exist
	Refused []string `cbor:"3,keyasint,omitempty"` // one explanation for each refused item

	// Busy lists the items that were left unchanged because a delivery session has claimed their queue and may be
	// sending them. The session has been asked to leave them (EffectRecall) or to stop (EffectStop), so the caller
	// should retry.
	Busy []Item `cbor:"4,keyasint,omitempty"`
}

// HoldQueue is the command that holds a whole queue, including mail that arrives later. If Release is set, it lifts
// the hold instead.
type HoldQueue struct {
	Queue   QueueName `cbor:"1,keyasint"`
	Release bool      `cbor:"2,keyasint,omitempty"`
	By      string    `cbor:"3,keyasint"`
	Reason  string    `cbor:"4,keyasint,omitempty"`
	Until   mail.Time `cbor:"5,keyasint,omitempty"`

	// RecordEnd records when the previous hold ended, for ExpireWithGrace. It also makes a hold that has already
	// expired act as a release.
	RecordEnd bool `cbor:"6,keyasint,omitempty"`
}

// Suspend is the command that stops delivery for all queues or for one queue. Mail is still accepted and stored. If
// Resume is set, it lifts the suspension instead.
type Suspend struct {
	Scope  SuspensionScope `cbor:"1,keyasint"`
	Resume bool            `cbor:"2,keyasint,omitempty"`
	By     string          `cbor:"3,keyasint"`
	Reason string          `cbor:"4,keyasint,omitempty"`
	Until  mail.Time       `cbor:"5,keyasint,omitempty"`

	RecordEnd bool `cbor:"6,keyasint,omitempty"` // record when the previous suspension ended, for ExpireWithGrace
}

// SuspensionScope is what a suspension covers: "all", or a queue's name.
type SuspensionScope string

// ScopeAll covers every queue.
const ScopeAll SuspensionScope = "all"

// Suspension is a stored suspension of delivery and its scope.
type Suspension struct {
	Scope SuspensionScope `cbor:"-"`
	Hold  Hold            `cbor:"1,keyasint"`
}

// The reasons of the suspensions that an account import sets. They are stored and must not change.
const (
	ImportSuspensionReason = "the account is suspended in an imported file" // by the column "suspended"
	SyncSuspensionReason   = "the account has left the billing file"
)

// DSNKey identifies a PendingDSN.
type DSNKey struct {
	ID    mail.ID   `cbor:"1,keyasint"`
	Queue QueueName `cbor:"2,keyasint"`
	Seq   uint64    `cbor:"3,keyasint"` // distinguishes the DSNs of a message whose recipients fail separately
}

// PendingDSN is a delivery status notification that has yet to be generated. It holds a reference to the body of
// the original message.
type PendingDSN struct {
	Key      DSNKey         `cbor:"-"`
	From     mail.Address   `cbor:"1,keyasint"` // the envelope sender; null only if Report is set
	Return   mail.Return    `cbor:"2,keyasint,omitempty"`
	EnvID    string         `cbor:"3,keyasint,omitempty"`
	Arrived  mail.Time      `cbor:"4,keyasint"`
	Created  mail.Time      `cbor:"5,keyasint"` // when the DSN became pending
	Size     int64          `cbor:"6,keyasint"` // body size in bytes
	Body     BodyID         `cbor:"7,keyasint"`
	UTF8     bool           `cbor:"8,keyasint,omitempty"`
	EightBit bool           `cbor:"9,keyasint,omitempty"`
	To       []DSNRecipient `cbor:"10,keyasint"`

	Authenticated bool `cbor:"11,keyasint,omitempty"` // as in Message

	Report *ForwardReport `cbor:"12,keyasint,omitempty"` // nil if the sender is to be notified

	// These keep the filter's headers for a return. They are set only for forwarded mail in an inbound queue.
	PrependHeaders string `cbor:"13,keyasint,omitempty"`
	SkipBytes      int64  `cbor:"14,keyasint,omitempty"`

	HasVirus bool `cbor:"15,keyasint,omitempty"` // the message was held for a virus, so it is never returned; needs RescanVersion
}

// NotifyAction is the Action field of a DSN (RFC 3464 section 2.3.3). The values are stored and must not change.
type NotifyAction uint8

// The actions that a DSN can report.
const (
	NotifyFailed  NotifyAction = 1
	NotifyDelayed NotifyAction = 2
	NotifyRelayed NotifyAction = 3

	NotifyDelivered NotifyAction = 4 // needs DSNPolicyVersion, and has no FailCause
)

// DSNRecipient is the status of one recipient in a PendingDSN.
type DSNRecipient struct {
	Address     mail.Address `cbor:"1,keyasint"`
	Original    string       `cbor:"2,keyasint,omitempty"`
	Action      NotifyAction `cbor:"3,keyasint"`
	Cause       FailCause    `cbor:"4,keyasint"`
	Reply       mail.Reply   `cbor:"5,keyasint,omitempty"` // the remote server's reply, or a locally generated one
	Remote      string       `cbor:"6,keyasint,omitempty"` // the server that sent Reply; empty for a local reply
	LastAttempt mail.Time    `cbor:"7,keyasint,omitempty"`
	RetryUntil  mail.Time    `cbor:"8,keyasint,omitempty"` // in a delay warning, when retries will end

	Forwarding *mail.Forwarding `cbor:"9,keyasint,omitempty"` // as in Recipient; nil in a success DSN

	Fault fault.Cause `cbor:"10,keyasint,omitempty"` // with FailOperator, the recipient's LastFault
}

// FailCause is why a recipient appears in a DSN, and selects the DSN's wording. The values are stored and must not
// change.
type FailCause uint8

// The reasons for a DSN.
const (
	FailRemote   FailCause = 1 // the remote server did not accept the message
	FailQuota    FailCause = 2 // the account is over quota
	FailExpired  FailCause = 3 // the queue lifetime was exceeded
	FailOperator FailCause = 4 // an operator canceled delivery
	FailAccount  FailCause = 5 // the account no longer exists
	FailRelayed  FailCause = 6 // not a failure: relayed to a server without DSN support
)

// DiscardDSN is the command that deletes a pending DSN that cannot be sent.
type DiscardDSN struct {
	Key    DSNKey `cbor:"1,keyasint"`
	Reason string `cbor:"2,keyasint"`

	// Reported means that another DSN has included the recipients, so that forwarded copies are not returned.
	Reported bool `cbor:"3,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (DiscardDSN) NoResult() {}
