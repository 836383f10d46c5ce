package wire

import (
	"time"

	"bsmtpd/mail"
)

// RuleTerms say what a rule does to which mail. All conditions that are given must match. A pattern has * and ?, or is
// /REGEXP/ (RE2); case never counts.
type RuleTerms struct {
	Action string `json:"action" doc:"hold, suspend, refuse or limit"`

	Account   mail.Login `json:"account,omitempty" doc:"mail for this account, or sent by it"`
	Way       string     `json:"way,omitempty" doc:"received or sent: only what customers get, or only what they send"`
	Domain    string     `json:"domain,omitempty" doc:"the recipient's domain, or a pattern"`
	Recipient string     `json:"recipient,omitempty" doc:"an address, a domain, or a pattern for the whole address"`
	Route     string     `json:"route,omitempty" doc:"account/LOGIN, mailbox/LOGIN, out/DOMAIN, the host that mail is pushed to, or a pattern"`
	Sender    string     `json:"sender,omitempty" doc:"of the envelope, as recipient; <> for the empty one"`
	Client    string     `json:"client,omitempty" doc:"the IP address or network that brings it"`
	Helo      string     `json:"helo,omitempty" doc:"what the client calls itself, or a pattern"`
	Subject   string     `json:"subject,omitempty" doc:"a text or pattern anywhere in the subject"`

	Reply     string `json:"reply,omitempty" doc:"what senders read of a rule that refuses or limits"`
	Permanent bool   `json:"permanent,omitempty" doc:"refuse with 550, so that mail goes back; otherwise with 451"`
	Rate      string `json:"rate,omitempty" doc:"of a limit: messages in a period, on all nodes together" example:"100/1h"`
}

// NewRule asks for a rule, or for a dry run of it.
type NewRule struct {
	RuleTerms
	Reason string `json:"reason,omitempty" doc:"required but for a dry run; only the provider's people read it"`
	For    string `json:"for,omitempty" doc:"how long it lasts: 30m, 4h, 7d, or never; empty: a day"`
	All    bool   `json:"all,omitempty" doc:"it is meant that no condition narrows it down"`
}

// RuleLife gives a rule another end.
type RuleLife struct {
	For string `json:"for" minLength:"1" doc:"from now: 30m, 4h, 7d, or never"`
}

// Rule is an operator's rule, with what it has done.
type Rule struct {
	ID uint64 `json:"id"`
	RuleTerms
	Does  string `json:"does" doc:"the action in words"`
	About string `json:"about" doc:"the conditions in words"`

	By     string    `json:"by"`
	Reason string    `json:"reason"`
	At     time.Time `json:"at"`
	Until  time.Time `json:"until,omitzero" doc:"none: until somebody removes it"`
	Ended  bool      `json:"ended,omitempty" doc:"it is listed as long as it holds mail"`

	Matched   int64     `json:"matched" doc:"messages that it has kept or let pass, or refusals"`
	PutOff    int64     `json:"put_off,omitempty" doc:"refusals of a limit"`
	LastMatch time.Time `json:"last_match,omitzero"`
	Held      int64     `json:"held" doc:"messages that it holds or suspends now"`
}

// Forgotten reports a rule that has ended, and still keeps mail. A suspension is that for a moment, unless
// a member runs an older build.
func (r Rule) Forgotten() bool { return r.Ended && r.Held > 0 }

// RuleTrial is what a rule would have matched.
type RuleTrial struct {
	Does  string    `json:"does"`
	About string    `json:"about"`
	Since time.Time `json:"since" doc:"from when the history was read"`

	Looked  int64 `json:"looked" doc:"attempts in the history since then"`
	Taken   int64 `json:"taken" doc:"messages that match, and were accepted"`
	Refused int64 `json:"refused" doc:"attempts that match, and were refused anyway"`
	PutOff  int64 `json:"put_off" doc:"of taken, those that a limit would have put off"`
	Queued  int64 `json:"queued" doc:"messages in queues that it would hold or suspend at once"`

	Examples []RuleExample `json:"examples"`
	Unknown  []string      `json:"unknown" doc:"what these figures cannot tell"`
}

// RuleExample is a message that matches.
type RuleExample struct {
	QueueID   string     `json:"queue_id"`
	At        time.Time  `json:"at"`
	Account   mail.Login `json:"account,omitempty"`
	Sender    string     `json:"sender"`
	Recipient string     `json:"recipient"`
	Queued    bool       `json:"queued,omitempty" doc:"found in a queue; otherwise in the history"`
}
