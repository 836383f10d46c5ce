package wire

import (
	"time"

	"bsmtpd/mail"
)

// RuleTerms say what a rule does to which mail. All conditions that are given must match. A pattern has * and ?, or is
// /REGEXP/ (RE2); case never counts.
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

// NewRule asks for a rule, or for a dry run of it.
type NewRule struct {
	RuleTerms
	Reason string `json:"reason,omitempty" doc:"required except in a dry run; visible only to staff"`
	For    string `json:"for,omitempty" doc:"time until the rule expires, such as 30m, 4h, 7d or never; defaults to one day"`
	All    bool   `json:"all,omitempty" doc:"confirm that the rule has no restricting conditions"`
}

// RuleLife gives a rule another end.
type RuleLife struct {
	For string `json:"for" minLength:"1" doc:"time from now until the rule expires, such as 30m, 4h, 7d or never"`
}

// Rule is an operator's rule, with what it has done.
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

// Forgotten reports a rule that has ended, and still keeps mail. A suspension is that for a moment, unless
// a member runs an older build.
func (r Rule) Forgotten() bool { return r.Ended && r.Held > 0 }

// RuleTrial is what a rule would have matched.
type RuleTrial struct {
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

// RuleExample is a message that matches.
type RuleExample struct {
	QueueID   string     `json:"queue_id"`
	At        time.Time  `json:"at"`
	Account   mail.Login `json:"account,omitempty"`
	Sender    string     `json:"sender"`
	Recipient string     `json:"recipient"`
	Queued    bool       `json:"queued,omitempty" doc:"the message was found in a queue rather than in the history"`
}
