package wire

import (
	"time"

	"bsmtpd/mail"
)

// RuleTerms holds the action and the conditions of an operator rule. Mail must match all the conditions that are
// set. A pattern is a glob with * and ?, or /REGEXP/ in RE2 syntax. Matching is case-insensitive.
type RuleTerms struct {
	Action string `json:"action" doc:"hold, suspend, refuse or limit"`

	Account   mail.Login `json:"account,omitempty" doc:"match mail to or from this account"`
	Way       string     `json:"way,omitempty" doc:"direction: received or sent, from the customer's point of view"`
	Domain    string     `json:"domain,omitempty" doc:"recipient domain or pattern"`
	Recipient string     `json:"recipient,omitempty" doc:"an address, a domain, or a pattern for the whole address"`
	Route     string     `json:"route,omitempty" doc:"account/LOGIN, mailbox/LOGIN, out/DOMAIN, the destination host of a push, or a pattern"`
	Sender    string     `json:"sender,omitempty" doc:"envelope sender, in the same format as recipient; <> for the null sender"`
	Client    string     `json:"client,omitempty" doc:"client IP address or network"`
	Helo      string     `json:"helo,omitempty" doc:"HELO name or pattern"`
	Subject   string     `json:"subject,omitempty" doc:"text or pattern to match anywhere in the subject"`

	Reply     string `json:"reply,omitempty" doc:"SMTP reply text for a refuse or limit rule"`
	Permanent bool   `json:"permanent,omitempty" doc:"reject with 550 instead of deferring with 451"`
	Rate      string `json:"rate,omitempty" doc:"for a limit rule: messages per period, across the cluster" example:"100/1h"`
}

// NewRule is a request to add a rule or to test it in a dry run.
type NewRule struct {
	RuleTerms
	Reason string `json:"reason,omitempty" doc:"required except in a dry run; visible only to staff"`
	For    string `json:"for,omitempty" doc:"time until the rule expires, such as 30m, 4h, 7d or never; defaults to one day"`
	All    bool   `json:"all,omitempty" doc:"confirm that the rule has no restricting conditions"`
}

// RuleTTL is a request to change a rule's expiration time.
type RuleTTL struct {
	For string `json:"for" minLength:"1" doc:"time from now until the rule expires, such as 30m, 4h, 7d or never"`
}

// Rule is an operator rule with its statistics.
type Rule struct {
	ID uint64 `json:"id"`
	RuleTerms
	Does  string `json:"does" doc:"description of the action"`
	About string `json:"about" doc:"description of the conditions"`

	By     string    `json:"by"`
	Reason string    `json:"reason"`
	At     time.Time `json:"at"`
	Until  time.Time `json:"until,omitzero" doc:"expiration time; absent if the rule never expires"`
	Ended  bool      `json:"ended,omitempty" doc:"the rule has ended, and is listed only while it still holds mail"`

	Matched   int64     `json:"matched" doc:"messages held or allowed by the rule, or attempts that it refused"`
	PutOff    int64     `json:"put_off,omitempty" doc:"attempts deferred by a limit rule"`
	LastMatch time.Time `json:"last_match,omitzero"`
	Held      int64     `json:"held" doc:"messages currently held or suspended by the rule"`
}

// HasLeftoverHolds reports whether the rule has ended but still holds mail. For a suspend rule this is true only
// briefly.
func (r Rule) HasLeftoverHolds() bool { return r.Ended && r.Held > 0 }

// RuleTestResult is the result of a dry run of a rule against the history and the queues.
type RuleTestResult struct {
	Does  string    `json:"does" doc:"description of the action"`
	About string    `json:"about" doc:"description of the conditions"`
	Since time.Time `json:"since" doc:"start of the history period searched"`

	Looked  int64 `json:"looked" doc:"attempts in that period"`
	Taken   int64 `json:"taken" doc:"matching messages that were accepted"`
	Refused int64 `json:"refused" doc:"matching attempts that were already rejected or deferred"`
	PutOff  int64 `json:"put_off" doc:"accepted messages that a limit rule would have deferred"`
	Queued  int64 `json:"queued" doc:"queued messages that the rule would immediately hold or suspend"`

	Examples []RuleExample `json:"examples"`
	Unknown  []string      `json:"unknown" doc:"limitations of these figures"`
}

// RuleExample is a message that matched in a rule's dry run.
type RuleExample struct {
	QueueID   string     `json:"queue_id"`
	At        time.Time  `json:"at"`
	Account   mail.Login `json:"account,omitempty"`
	Sender    string     `json:"sender"`
	Recipient string     `json:"recipient"`
	Queued    bool       `json:"queued,omitempty" doc:"the message was found in a queue rather than in the history"`
}
