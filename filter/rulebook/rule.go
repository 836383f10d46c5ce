// Package rulebook stores and matches the operator rules that hold, suspend, refuse or rate-limit mail.
//
// A Rule has a Spec, which combines an Action with Conditions. The receiving node matches each message (as Mail)
// against its RuleSet of compiled Matchers. The command that stores the message lists the matching rules in a
// Screening, and the replicated state decides whether they are still active. A held or suspended message gets an
// ordinary spool hold that names the rule as its holder. Reader reads the stored rules and their Stats. See
// doc/design/filter.md.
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

// Limits and defaults for rules.
const (
	MaxRules    = 200 // including ended rules that still hold mail
	MaxText     = 200 // bytes of a pattern, a reason or a reply
	MaxRate     = 1_000_000
	MinPeriod   = time.Minute
	MaxPeriod   = 24 * time.Hour
	MaxLifetime = 366 * 24 * time.Hour

	DefaultLifetime = 24 * time.Hour
)

// MinProtocolVersion is the protocol version that all nodes must support before rules can be added, changed or
// ended.
const MinProtocolVersion = 13

// RejectReason is the reason under which rejections by rules are counted.
const RejectReason = "rule"

// ID identifies a rule. IDs are never reused.
type ID uint64

const holderPrefix = "rule "

// String returns "rule N", the rule's name in SMTP replies, the history and holds.
func (id ID) String() string { return holderPrefix + strconv.FormatUint(uint64(id), 10) }

// Action is what a rule does with matching mail. The values are stored and must not change.
type Action string

// Values of Action.
const (
	Hold    Action = "hold"    // hold mail until an operator releases it
	Suspend Action = "suspend" // hold mail until the rule ends
	Refuse  Action = "refuse"
	Limit   Action = "limit" // defer mail beyond Spec.Rate messages per Spec.Period
)

// HoldsMail reports whether the action accepts mail but withholds it from delivery.
func (a Action) HoldsMail() bool { return a == Hold || a == Suspend }

// Direction restricts a rule to mail that customers send or receive. The empty value means both.
type Direction string

// Values of Direction.
const (
	Received Direction = "received"
	Sent     Direction = "sent"
)

// Conditions selects the mail that a rule applies to. All nonempty conditions must match. See compilePattern for
// the pattern syntax.
type Conditions struct {
	Account   mail.Login `cbor:"1,keyasint,omitempty"`
	Direction Direction  `cbor:"2,keyasint,omitempty"`
	Domain    string     `cbor:"3,keyasint,omitempty"` // the recipient's domain
	Recipient string     `cbor:"4,keyasint,omitempty"`
	Route     string     `cbor:"5,keyasint,omitempty"` // a queue name or the next hop
	Sender    string     `cbor:"6,keyasint,omitempty"`
	Client    string     `cbor:"7,keyasint,omitempty"` // an IP address or network
	Helo      string     `cbor:"8,keyasint,omitempty"`
	Subject   string     `cbor:"9,keyasint,omitempty"`
}

// String describes the matching mail in human-readable form.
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

// Spec is the definition of a rule: its action, conditions and parameters.
type Spec struct {
	Action Action     `cbor:"1,keyasint"`
	When   Conditions `cbor:"2,keyasint"`

	Reply     string `cbor:"3,keyasint,omitempty"` // custom SMTP reply text
	Permanent bool   `cbor:"4,keyasint,omitempty"` // for Refuse: reply 5xx instead of 4xx

	Rate   int64         `cbor:"5,keyasint,omitempty"` // for Limit: messages allowed per Period
	Period time.Duration `cbor:"6,keyasint,omitempty"` // for Limit: length of the sliding window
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

// Stage is a rule's position in its life cycle. The values are stored and must not change.
type Stage uint8

// Values of Stage, in order.
const (
	StagePending Stage = 0 // not yet applied to the mail that was already queued
	StageApplied Stage = 1
	StageEnded   Stage = 2 // places no new holds, regardless of any node's clock
	StageDeleted Stage = 3 // holds no mail, so its records are deleted
)

// Rule is the stored record of an operator rule.
type Rule struct {
	ID     ID        `cbor:"-"`
	Spec   Spec      `cbor:"1,keyasint"`
	By     string    `cbor:"2,keyasint"`
	Reason string    `cbor:"3,keyasint"` // shown only to the provider's staff
	At     mail.Time `cbor:"4,keyasint"`
	Until  mail.Time `cbor:"5,keyasint,omitempty"` // expiry time; 0 if the rule lasts until it is removed
	Stage  Stage     `cbor:"6,keyasint,omitempty"`

	// Reopened is set if mail with this rule's hold has entered a queue since the rule ended. The leader's
	// scan may have missed that mail, so the next request to delete the rule only clears this flag.
	Reopened bool `cbor:"7,keyasint,omitempty"`
}

// IsActive reports whether the rule has neither ended nor expired at now.
func (r *Rule) IsActive(now mail.Time) bool {
	return r.Stage < StageEnded && (r.Until == 0 || r.Until > now)
}

// Reply returns the SMTP reply for mail that the rule refuses or rate-limits.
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

// Customers can see the holds on their mail, so holds use these fixed texts instead of the rule's reason.
const (
	heldReason       = "on hold until an operator releases it"
	legacyHeldReason = "kept until somebody releases it"
	suspendedReason  = "suspended until the rule ends"
)

// NewHold returns the hold that the rule places on a message at tx.Now.
func (r *Rule) NewHold(tx *spool.Txn) *spool.Hold {
	h := &spool.Hold{By: r.ID.String(), Reason: tx.Wording(heldReason, legacyHeldReason), At: tx.Now, Rule: spool.UntilReleased}
	if r.Spec.Action == Suspend {
		h.Reason = suspendedReason
		h.Rule = spool.UntilRuleEnds
	}
	if !tx.Since(spool.RuleHoldVersion) {
		h.Rule = 0
	}
	return h
}

// HoldingRule returns the ID of the rule that placed h, or 0 if h is nil or was not placed by a rule.
func HoldingRule(h *spool.Hold) ID {
	if h == nil || !strings.HasPrefix(h.By, holderPrefix) {
		return 0
	}
	n, _ := strconv.ParseUint(h.By[len(holderPrefix):], 10, 64)
	return ID(n)
}

// IsUnheldOrSuspended reports whether h is nil or the hold of a suspend rule. Such a message is eventually
// delivered without operator action, so any other hold may replace h.
func IsUnheldOrSuspended(h *spool.Hold) bool {
	switch {
	case h == nil:
		return true
	case HoldingRule(h) == 0:
		return false
	case h.Rule == 0:
		return isLegacySuspension(h)
	}
	return h.Rule == spool.UntilRuleEnds
}

// CanReplaceHold reports whether the rule may place its hold on a message whose current hold is h, which may be
// nil. Only a hold rule replaces an existing hold, and only if that hold would be released automatically.
func (r *Rule) CanReplaceHold(h *spool.Hold) bool {
	return h == nil || r.Spec.Action == Hold && (IsUnheldOrSuspended(h) || h.By == relay.Actor)
}

// AppliesToQueue reports whether the rule's hold applies to mail entering q. A hold rule also hides mail in a
// mailbox. A suspend rule does not, because a mailbox has no delivery to suspend.
func (r *Rule) AppliesToQueue(q spool.QueueName) bool {
	return q.IsPushed() || r.Spec.Action == Hold && q.IsMailbox()
}
