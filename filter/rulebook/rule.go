// Package rulebook has the rules by which operators hold, suspend, refuse or limit mail, and says which mail they are about.
//
// A node matches a message against its compiled Book; the command that keeps the message names the rules, and the
// rows decide whether they still count. What a rule holds or suspends has a hold of the spool, like any other, with
// the rule as its holder. See doc/design/filter.md.
package rulebook

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Bounds of rules.
const (
	MaxRules    = 200 // those that have ended and still hold mail included
	MaxText     = 200 // bytes of a pattern, a reason or a reply
	MaxRate     = 1_000_000
	MinPeriod   = time.Minute
	MaxPeriod   = 24 * time.Hour
	MaxLifetime = 366 * 24 * time.Hour

	DefaultLifetime = 24 * time.Hour
)

// MinProtocolVersion is what all members must speak for rules to be made, changed or ended.
const MinProtocolVersion = 13

// RejectReason is the word under which refusals by rules are counted.
const RejectReason = "rule"

// ID is a rule's number, which no other ever gets.
type ID uint64

const holderPrefix = "rule "

// String is what replies, the history and holds call the rule.
func (id ID) String() string { return holderPrefix + strconv.FormatUint(uint64(id), 10) }

// Action is what a rule does; the words are stored.
type Action string

// The actions.
const (
	Hold    Action = "hold"    // mail is kept until somebody releases it
	Suspend Action = "suspend" // it is kept until the rule ends
	Refuse  Action = "refuse"
	Limit   Action = "limit" // it is put off beyond so many messages in a period
)

// HoldsMail reports an action by which mail is taken, and not delivered.
func (a Action) HoldsMail() bool { return a == Hold || a == Suspend }

// Direction says which side of customers' mail a rule is about; empty: both.
type Direction string

// The ways.
const (
	Received Direction = "received"
	Sent     Direction = "sent"
)

// Conditions must all match. Those that are empty do. For patterns see compile.
type Conditions struct {
	Account   mail.Login `cbor:"1,keyasint,omitempty"`
	Direction Direction  `cbor:"2,keyasint,omitempty"`
	Domain    string     `cbor:"3,keyasint,omitempty"` // the recipient's
	Recipient string     `cbor:"4,keyasint,omitempty"`
	Route     string     `cbor:"5,keyasint,omitempty"` // the queue, or the next hop
	Sender    string     `cbor:"6,keyasint,omitempty"`
	Client    string     `cbor:"7,keyasint,omitempty"` // an address or a network
	Helo      string     `cbor:"8,keyasint,omitempty"`
	Subject   string     `cbor:"9,keyasint,omitempty"`
}

// String says for people which mail is meant.
func (c Conditions) String() string { return c.describe("from client") }

func (c Conditions) describe(clientLabel string) string {
	var parts []string
	add := func(label, value string) {
		if value != "" {
			parts = append(parts, label+" "+value)
		}
	}
	switch c.Direction {
	case Sent:
		add("sent by", cmp.Or(string(c.Account), "customers"))
	case Received:
		add("for", cmp.Or(string(c.Account), "customers"))
	default:
		add("of account", string(c.Account))
	}
	add("from", c.Sender)
	add(clientLabel, c.Client)
	add("with HELO", c.Helo)
	add("to domain", c.Domain)
	add("to", c.Recipient)
	add("by route", c.Route)
	if c.Subject != "" {
		add("with subject", `"`+c.Subject+`"`)
	}
	if len(parts) == 0 {
		return "all mail"
	}
	return "mail " + strings.Join(parts, ", ")
}

// Spec are what somebody asks for.
type Spec struct {
	Action Action     `cbor:"1,keyasint"`
	When   Conditions `cbor:"2,keyasint"`

	Reply     string `cbor:"3,keyasint,omitempty"` // what senders read
	Permanent bool   `cbor:"4,keyasint,omitempty"` // of Refuse: 5xx

	Rate   int64         `cbor:"5,keyasint,omitempty"` // of Limit: so many messages
	Period time.Duration `cbor:"6,keyasint,omitempty"` // in so long
}

// ActionText returns the action as the API and the audit log name it.
func (s *Spec) ActionText() string {
	switch {
	case s.Permanent:
		return "refuse for good"
	case s.Action == Limit:
		return "limit to " + s.RateText()
	}
	return string(s.Action)
}

// Verb returns the action for use in a sentence.
func (s *Spec) Verb() string {
	switch {
	case s.Permanent:
		return "reject"
	case s.Action == Refuse:
		return "defer"
	}
	return s.ActionText()
}

// AuditText returns the action and the conditions as the audit log stores them.
func (s *Spec) AuditText(tx *spool.Txn) (action, conditions string) {
	return s.ActionText(), tx.Wording(s.When.String(), s.When.describe("brought by"))
}

// Stage is how far a rule has come; numbers are stored.
type Stage uint8

// The stages, in their order.
const (
	StagePending Stage = 0 // what was queued before it is still to be looked at
	StageApplied Stage = 1
	StageEnded   Stage = 2 // nothing more is held by it, whatever the clocks say
	StageDeleted Stage = 3 // it holds nothing: its rows leave
)

// Rule is the row of one.
type Rule struct {
	ID     ID        `cbor:"-"`
	Spec   Spec      `cbor:"1,keyasint"`
	By     string    `cbor:"2,keyasint"`
	Reason string    `cbor:"3,keyasint"` // for the provider's people alone
	At     mail.Time `cbor:"4,keyasint"`
	Until  mail.Time `cbor:"5,keyasint,omitempty"` // 0: until somebody removes it
	Stage  Stage     `cbor:"6,keyasint,omitempty"`

	// Reopened is set if mail with this rule's hold has entered a queue since the rule ended. The leader's
	// scan may have missed that mail, so the next request to delete the rule only clears this flag.
	Reopened bool `cbor:"7,keyasint,omitempty"`
}

// IsActive reports whether the rule counts for mail now.
func (r *Rule) IsActive(now mail.Time) bool {
	return r.Stage < StageEnded && (r.Until == 0 || r.Until > now)
}

// Reply is what a sender hears of a rule that refuses or limits.
func (r *Rule) Reply() mail.Reply {
	reply, text := mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}}, "message deferred by local policy; try again later"
	switch {
	case r.Spec.Permanent:
		reply, text = mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}}, "message rejected by local policy"
	case r.Spec.Action == Limit:
		text = "rate limit reached; try again later"
	}
	reply.Text = fmt.Sprintf("%s (%s)", cmp.Or(r.Spec.Reply, text), r.ID)
	return reply
}

// Customers read the holds of their mail, so these have other words than the rule's reason.
const (
	heldReason       = "on hold until an operator releases it"
	legacyHeldReason = "kept until somebody releases it"
	suspendedReason  = "suspended until the rule ends"
)

// NewHold is what a message has that the rule keeps from now on.
func (r *Rule) NewHold(tx *spool.Txn) *spool.Hold {
	if r.Spec.Action == Suspend {
		return &spool.Hold{By: r.ID.String(), Reason: suspendedReason, At: tx.Now}
	}
	return &spool.Hold{By: r.ID.String(), Reason: tx.Wording(heldReason, legacyHeldReason), At: tx.Now}
}

// HoldingRule is the rule whose hold it is; 0: there is no hold, or it is somebody else's.
func HoldingRule(h *spool.Hold) ID {
	if h == nil || !strings.HasPrefix(h.By, holderPrefix) {
		return 0
	}
	n, _ := strconv.ParseUint(h.By[len(holderPrefix):], 10, 64)
	return ID(n)
}

// IsUnheldOrSuspended reports a message that will be delivered without anybody's word: it has no hold, or is only suspended.
// Whoever holds mail takes such a message over.
func IsUnheldOrSuspended(h *spool.Hold) bool {
	return h == nil || h.Reason == suspendedReason && HoldingRule(h) != 0
}

// CanReplaceHold reports whether a message with that hold is one for the rule to keep. A rule that holds takes over the holds
// that end without anybody's word.
func (r *Rule) CanReplaceHold(h *spool.Hold) bool {
	return h == nil || r.Spec.Action == Hold && (IsUnheldOrSuspended(h) || h.By == relay.Actor)
}

// AppliesToQueue reports whether the rule keeps mail that comes into a queue. A hold keeps it out of sight in a mailbox,
// too; there is no delivery to suspend.
func (r *Rule) AppliesToQueue(q spool.QueueName) bool {
	return q.IsPushed() || r.Spec.Action == Hold && q.IsMailbox()
}
