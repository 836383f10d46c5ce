package spool

import (
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool/body"
)

// Limits on one message. Package smtpd refuses a message that exceeds them with 452 or 552; the spool returns
// mail.Invalid.
const (
	MaxRecipients     = 1000
	ChunkBytes        = body.ChunkBytes // maximum body bytes in one record or command
	MaxReplyTextBytes = 1024            // maximum stored length of a remote server's reply text
	MaxBodyBytes      = body.MaxBytes
)

// BodyID identifies a stored body.
type BodyID = body.ID

// Message is the record of one message in one queue. A message for several queues has a record in each, all with
// the same ID and body. A further copy in the same outbound queue has its own ID; see SeparateCopiesVersion.
type Message struct {
	ID    mail.ID   `cbor:"-"`
	Queue QueueName `cbor:"-"`

	From     mail.Address `cbor:"1,keyasint,omitempty"`
	To       []Recipient  `cbor:"2,keyasint"` // the recipients that are not settled yet
	Return   mail.Return  `cbor:"3,keyasint,omitempty"`
	EnvID    string       `cbor:"4,keyasint,omitempty"`
	UTF8     bool         `cbor:"5,keyasint,omitempty"`
	EightBit bool         `cbor:"6,keyasint,omitempty"`
	Size     int64        `cbor:"7,keyasint"` // in bytes: PrependHeaders plus the body, minus SkipBytes
	Arrived  mail.Time    `cbor:"8,keyasint"`
	Body     BodyID       `cbor:"9,keyasint"`
	RetryAt  mail.Time    `cbor:"10,keyasint,omitempty"` // earliest next attempt, unless the cause is urgent
	Attempts int          `cbor:"11,keyasint,omitempty"`
	Hold     *Hold        `cbor:"12,keyasint,omitempty"`
	Expires  mail.Time    `cbor:"13,keyasint,omitempty"` // 0 means never (guarantee B2)

	// PrependHeaders and SkipBytes adapt the shared body for this queue. PrependHeaders holds header fields, each
	// ending in CRLF, that precede the body. SkipBytes is the number of bytes omitted from the start of the body
	// because PrependHeaders replaces them.
	PrependHeaders string `cbor:"14,keyasint,omitempty"`
	SkipBytes      int64  `cbor:"15,keyasint,omitempty"`
	Tracked        bool   `cbor:"16,keyasint,omitempty"` // its dispositions are reported to Txn.OnDisposition

	Sender *Sender `cbor:"17,keyasint,omitempty"` // nil if it is not sent on behalf of a customer

	TLS mail.TLS `cbor:"21,keyasint,omitempty"` // TLS requirement of outbound mail

	DelayWarned bool `cbor:"22,keyasint,omitempty"` // its delay warning was issued or suppressed

	Origin *Origin `cbor:"23,keyasint,omitempty"` // nil unless the message came with an account from another cluster

	OriginalTo mail.Address `cbor:"28,keyasint,omitempty"` // as in Target

	// Authenticated means that a customer submitted it from their own address, so that a DSN is never backscatter.
	Authenticated bool `cbor:"24,keyasint,omitempty"`

	Rescan *Rescan `cbor:"29,keyasint,omitempty"` // nil for most mail; needs RescanVersion

	// Spam is the fingerprint of outbound mail to new recipients that scores as spam, until it is released. It needs
	// relay.SpamRunVersion.
	Spam []byte `cbor:"30,keyasint,omitempty"`
}

// Origin preserves how the cluster that accepted a message presented it to mail clients.
type Origin struct {
	ID     mail.ID `cbor:"1,keyasint"`           // its ID there, which is part of its POP3 UIDLs
	Signed bool    `cbor:"2,keyasint,omitempty"` // POP3 and IMAP added a summary header to it
}

// Sender is the customer on whose behalf an outbound message is sent.
type Sender struct {
	Login     mail.Login `cbor:"1,keyasint"`
	Server    string     `cbor:"2,keyasint,omitempty"` // the customer's server that submitted the message; see relay.Client
	Forwarded bool       `cbor:"3,keyasint,omitempty"` // the message is forwarded from one of the customer's addresses
}

// HasForwarding reports whether a forward or a group has produced one of the recipients.
func (m *Message) HasForwarding() bool {
	return slices.ContainsFunc(m.To, func(r Recipient) bool { return r.Forwarding != nil })
}

// IsHeld reports whether the message has a hold that has not expired.
func (m *Message) IsHeld(now mail.Time) bool {
	if m.Hold == nil {
		return false
	}
	return m.Hold.Until == 0 || m.Hold.Until > now
}

// BodySize returns the size of the stored body in bytes.
func (m *Message) BodySize() int64 { return m.Size - int64(len(m.PrependHeaders)) + m.SkipBytes }

// PlaceholderDomain is the address suffix of the dummy recipient of an imported or uploaded message. Such a message has
// no envelope, but the spool requires a recipient.
const PlaceholderDomain = "@stored.invalid"

// IsSenderUnknown reports whether From is empty because the message has no envelope: it was imported or uploaded, or its
// envelope was lost to disk damage. Such a message causes no DSN, but must not be presented as one.
func (m *Message) IsSenderUnknown() bool {
	if !m.From.IsNull() || len(m.To) == 0 {
		return false
	}
	to := m.To[0].Address
	return to == unknownRecipient || strings.HasSuffix(string(to), PlaceholderDomain)
}

// OriginalToVersion is the protocol version that introduced Message.OriginalTo.
const OriginalToVersion = 24

// mergeCopies reduces a new message in a user mailbox to one recipient, and returns the others. A quarantine keeps all,
// because their forwards apply on release.
func (m *Message) mergeCopies() (merged []Recipient) {
	if m.OriginalTo == "" || !m.Queue.IsMailbox() {
		return nil
	}
	merged = m.To[1:]
	m.To = m.To[:1:1]
	return merged
}

// Recipient is a recipient of a queued message.
type Recipient struct {
	Address   mail.Address `cbor:"1,keyasint"`
	Original  string       `cbor:"2,keyasint,omitempty"`
	Notify    mail.Notify  `cbor:"3,keyasint,omitempty"`
	LastReply mail.Reply   `cbor:"4,keyasint,omitempty"` // the most recent reply for this recipient

	UnknownSince mail.Time `cbor:"5,keyasint,omitempty"` // only in records of 1.2.0 and earlier
	Deferral     Deferral  `cbor:"6,keyasint,omitzero"`  // zero if it is untried, or was last tried before protocol version 24

	Forwarding *mail.Forwarding `cbor:"7,keyasint,omitempty"` // as in mail.Recipient

	LastFault fault.Cause `cbor:"8,keyasint,omitempty"` // the cause of LastReply; read it with Fault
}

// ForwardingVersion is the protocol version that introduced Recipient.Forwarding. From that version, failed forwards
// return their mail, and the trash also keeps expired outbound mail and copies that exceed the quota.
const ForwardingVersion = 25

// Envelope returns the recipient without its delivery state.
func (r *Recipient) Envelope() mail.Recipient {
	return mail.Recipient{Address: r.Address, Original: r.Original, Notify: r.Notify, Forwarding: r.Forwarding}
}

// resetRetries forgets the earlier attempts, except for their last reply.
func (r *Recipient) resetRetries() {
	r.UnknownSince = 0
	r.Deferral = Deferral{}
}

// Envelope returns the message's envelope with its remaining recipients.
func (m *Message) Envelope() mail.Envelope {
	e := mail.Envelope{From: m.From, Return: m.Return, EnvID: m.EnvID, UTF8: m.UTF8, EightBit: m.EightBit}
	for _, r := range m.To {
		e.To = append(e.To, r.Envelope())
	}
	return e
}

// Enqueue is the envelope and the target queues of a new message. The body either accompanies the command or has been
// staged beforehand.
type Enqueue struct {
	Envelope   mail.Envelope `cbor:"1,keyasint"` // Envelope.To is empty; the recipients are in Targets
	Targets    []Target      `cbor:"2,keyasint"`
	Size       int64         `cbor:"3,keyasint"`           // body size in bytes
	Staged     BodyID        `cbor:"4,keyasint,omitempty"` // the staged body; 0 if the body accompanies the command
	SettlesDSN *DSNKey       `cbor:"5,keyasint,omitempty"` // the pending DSN for which this message was generated, if any

	SharedBody BodyID `cbor:"-"` // an existing message's body to reuse, or 0; set while the command is applied
}

// Target is a destination queue of a message, with the recipients that belong in it.
type Target struct {
	Queue QueueName        `cbor:"1,keyasint"`
	To    []mail.Recipient `cbor:"2,keyasint"`

	// OriginalTo is the RCPT address of mail that reaches a user through a forward or at several addresses. The user's
	// mailbox then stores one copy for all of To. It is set while the command is applied.
	OriginalTo mail.Address `cbor:"-"`
}

// EnqueueFiltered is an Enqueue for a message that has passed through the filter.
type EnqueueFiltered struct {
	Enqueue Enqueue `cbor:"1,keyasint"`
	Copies  []Copy  `cbor:"2,keyasint,omitempty"` // parallel to Enqueue.Targets, or empty
	Tracked bool    `cbor:"3,keyasint,omitempty"` // as in Message

	// AllOrNone defers the whole message if any target is refused, instead of bouncing that target's recipients.
	AllOrNone bool `cbor:"4,keyasint,omitempty"`

	Received Received `cbor:"5,keyasint,omitzero"` // the header that gets the queue ID, if any

	Authenticated bool `cbor:"6,keyasint,omitempty"` // as in Message; needs DSNPolicyVersion
}

// Copy holds the attributes that differ between the targets of a message, which all share one body.
type Copy struct {
	PrependHeaders string `cbor:"1,keyasint,omitempty"` // as in Message
	SkipBytes      int64  `cbor:"4,keyasint,omitempty"`

	// Expires and QuarantineLimit apply to a quarantine target. They are the time at which the message is deleted,
	// and the quarantine's size limit in bytes.
	Expires         mail.Time `cbor:"2,keyasint,omitempty"`
	QuarantineLimit int64     `cbor:"3,keyasint,omitempty"`

	// The next four fields apply to outbound mail. From, if set, replaces the envelope sender. OriginalFrom is the
	// sender that an SRS address in From represents, if the address does not encode it.
	From         mail.Address `cbor:"5,keyasint,omitempty"`
	Sender       *Sender      `cbor:"6,keyasint,omitempty"`
	TLS          mail.TLS     `cbor:"11,keyasint,omitempty"`
	OriginalFrom mail.Address `cbor:"7,keyasint,omitempty"`

	// These are set while the command is applied.
	Hold *Hold  `cbor:"-"` // initial hold, if any
	Spam string `cbor:"-"` // as in Message
}

// MaxPrependBytes is the maximum length of Copy.PrependHeaders.
const MaxPrependBytes = 64 << 10

// EnqueueResult is the result of an Enqueue. If ID is 0, nothing was stored.
type EnqueueResult struct {
	ID       mail.ID        `cbor:"1,keyasint,omitempty"`
	Targets  []TargetResult `cbor:"2,keyasint"`           // parallel to Enqueue.Targets
	Deferral *mail.Reply    `cbor:"3,keyasint,omitempty"` // the reply, if the message was deferred before any target was tried

	// DeferralCause is the policy.Cause of Deferral. It is empty before history.CauseVersion.
	DeferralCause string `cbor:"4,keyasint,omitempty"`
}

// Refusal is the reason why a message was not queued for a target, or Accepted.
type Refusal uint8

// The possible outcomes for a target.
const (
	Accepted Refusal = iota
	OverQuota
	NoAccount          // the account was removed after RCPT
	OtherTargetRefused // this quarantine had space, but the whole message is refused
	NotKept            // the mailbox is full, but its forward has accepted the message, so nothing bounces
)

// TargetResult is the outcome of an Enqueue for one target. The recipients of a refused target are bounced if
// another target was accepted (guarantee B11).
type TargetResult struct {
	Refusal Refusal `cbor:"1,keyasint,omitempty"`
	Usage   int64   `cbor:"2,keyasint,omitempty"` // bytes in use at the time of the refusal
	Quota   int64   `cbor:"3,keyasint,omitempty"`
	ID      mail.ID `cbor:"4,keyasint,omitempty"` // the copy's own ID if an earlier target has the same queue; otherwise 0

	// Defers is set with OverQuota if the account defers mail when it is full, and the message would fit its whole quota.
	// If such an account causes the whole message to be deferred, it is set for every target.
	Defers bool `cbor:"5,keyasint,omitempty"`

	IsOver bool `cbor:"-"` // the account exceeds its quota even without the message
}

// HasFailed reports whether the target's recipients get the message neither in its queue nor through their forward.
func (r TargetResult) HasFailed() bool { return r.Refusal != Accepted && r.Refusal != NotKept }

// Stage is the command that stores one chunk of a body ahead of its envelope. The chunk accompanies the command.
type Stage struct {
	Body BodyID `cbor:"1,keyasint,omitempty"` // 0 for the first chunk; StageResult returns the ID
	N    int    `cbor:"2,keyasint"`           // chunk number, starting at 0
}

// StageResult identifies the body to which a staged chunk belongs.
type StageResult struct {
	Body BodyID `cbor:"1,keyasint"`
}

// suppressFailureDSN disables failure and delay DSNs for a recipient whose failure has already been reported to the
// sender.
func (r *Recipient) suppressFailureDSN() {
	if r.Notify &= mail.NotifySuccess; r.Notify == 0 {
		r.Notify = mail.NotifyNever
	}
}

// stripForLegacyTrash clears the fields of m that the legacy layout of the trash lacks.
func (m *Message) stripForLegacyTrash() {
	m.Size = m.BodySize()
	m.Authenticated = false
	m.OriginalTo = ""
	m.Rescan = nil
	m.Spam = nil
	m.ClearFaults()
	if h := m.Hold; h != nil {
		m.Hold = &Hold{By: h.By, Reason: h.Reason, At: h.At, Until: h.Until}
	}
	m.PrependHeaders, m.SkipBytes, m.Tracked, m.Sender, m.TLS, m.DelayWarned = "", 0, false, nil, 0, false
	for i := range m.To {
		m.To[i].resetRetries()
		m.To[i].Forwarding = nil
	}
}
