package wire

import (
	"time"

	"bsmtpd/mail"
)

// Suspension stops delivery for one queue or for all queues. Mail is still accepted and queued.
type Suspension struct {
	Scope  string    `json:"scope" doc:"all, or a queue: account/LOGIN or out/DOMAIN" example:"all"`
	Reason string    `json:"reason,omitempty" maxLength:"500"`
	Until  time.Time `json:"until,omitzero"`
	By     string    `json:"by,omitempty" doc:"set by the server"`
	At     time.Time `json:"at,omitzero" doc:"set by the server"`

	FromImport bool `json:"from_import,omitempty" doc:"set by the server: an account import has set the suspension, so it also defers submissions"`
}

// Sources lists the source IPs from which the nodes push mail (guarantee B13), with sample configuration that
// allows only those addresses through a customer's firewall or mail server.
type Sources struct {
	Addresses []string          `json:"addresses" doc:"source IPs; empty if none are configured and the operating system chooses"`
	Ahead     []AnnouncedSource `json:"ahead,omitempty" doc:"announced future source IPs, which the snippets already include"`
	Snippets  []Snippet         `json:"snippets"`
	Missing   []string          `json:"missing,omitempty" doc:"delivering nodes whose source IPs are unknown, because they did not report them or have none configured"`
}

// Snippet is sample configuration for a customer's mail server, firewall or DNS.
type Snippet struct {
	For  string `json:"for" doc:"postfix, exim, exchange, microsoft365, qmail, plesk, kopano, nftables, cisco, spf, fail2ban, sieve, dns or dmarc"`
	Text string `json:"text"`
}

// LoginEvent reports that a customer went online or offline.
type LoginEvent struct {
	Login   mail.Login `json:"login" example:"jansen"`
	Address string     `json:"address,omitempty" doc:"framed IP address" example:"192.0.2.10"`
	Event   string     `json:"event,omitempty" enum:"start,stop,interim" doc:"defaults to start"`
	NAS     string     `json:"nas,omitempty" maxLength:"253" doc:"NAS (network access server)"`
	Session string     `json:"session,omitempty" maxLength:"253" doc:"Acct-Session-Id; a repeated event for the same session is applied only once"`

	UserName string `json:"user_name,omitempty" maxLength:"253" doc:"User-Name with its realm; an account that has it as a RADIUS name takes precedence over login"`
	Line     string `json:"line,omitempty" maxLength:"253" doc:"identifies the access line, such as Calling-Station-Id; the sessions of one line at one NAS are no duplicate login"`
}

// UnmatchedLogin is the latest login event for a user name that matches no account.
type UnmatchedLogin struct {
	Name    string    `json:"name" doc:"user name as it was reported; untrusted text"`
	Address string    `json:"address,omitempty"`
	NAS     string    `json:"nas,omitempty"`
	At      time.Time `json:"at"`
}

// LoginResult is the result of recording a LoginEvent.
type LoginResult struct {
	Login     mail.Login `json:"login"`
	Unknown   bool       `json:"unknown,omitempty" doc:"no account has this login; the event was not recorded and should not be retried"`
	Online    bool       `json:"online"`
	Duplicate bool       `json:"duplicate"`
	Triggered bool       `json:"triggered" doc:"a delivery attempt was started"`
	Busy      string     `json:"busy,omitempty" doc:"the node that is already delivering the queue; remaining mail is retried as soon as it finishes"`
	Held      bool       `json:"held,omitempty" doc:"no attempt was started because the queue is on hold or suspended"`
	Debounced bool       `json:"debounced" doc:"no attempt was started because a login triggered one recently; its retries continue"`
	Double    string     `json:"double,omitempty" doc:"type of duplicate login. session: another session is online; address: the IP address is not one of the account's fixed addresses"`
	Queued    int64      `json:"queued" doc:"number of queued messages"`
}

// Presence is a customer's online status.
type Presence struct {
	Login    mail.Login `json:"login"`
	Online   bool       `json:"online"`
	Missed   bool       `json:"missed,omitempty" doc:"assumed offline because no event arrived within login.session_ttl (missed accounting Stop)"`
	Since    time.Time  `json:"since,omitzero"`
	Last     time.Time  `json:"last,omitzero" doc:"time of the last event"`
	Sessions []Session  `json:"sessions"`
	Doubles  int        `json:"doubles,omitempty" doc:"number of duplicate logins that violated the one-session rule"`
	Double   string     `json:"double,omitempty" doc:"description of the latest duplicate login"`
	DoubleAt time.Time  `json:"double_at,omitzero" doc:"time of the latest duplicate login"`
}

// Session is a customer's current or past network access session, as reported by login events.
type Session struct {
	NAS     string    `json:"nas,omitempty"`
	Session string    `json:"session,omitempty"`
	Address string    `json:"address,omitempty"`
	Online  bool      `json:"online"`
	Since   time.Time `json:"since,omitzero"`
	Last    time.Time `json:"last,omitzero" doc:"time of the session's last event"`
	Stopped time.Time `json:"stopped,omitzero"`
	Missed  bool      `json:"missed,omitempty" doc:"the accounting Stop was missed, so stopped is last plus login.session_ttl"`
}

// AuditRecord is an audit log entry for one action by a user or program.
type AuditRecord struct {
	Seq    uint64    `json:"seq"`
	At     time.Time `json:"at"`
	By     string    `json:"by"`
	Action string    `json:"action"`
	Object string    `json:"object"`
	Before string    `json:"before,omitempty" doc:"the object before the change, as JSON"`
	After  string    `json:"after,omitempty"`
	Reason string    `json:"reason,omitempty"`

	Selection *string `json:"selection,omitempty" doc:"the filter of an action on messages; empty if there was none, absent if not recorded"`
}

// MessageSelection returns the filter that selected the messages of an action, or "" if there was none.
func (r *AuditRecord) MessageSelection() string {
	if r.Selection != nil {
		return *r.Selection
	}
	return legacySelection(r.Object)
}

// AuditPage is a page of an account's audit log, which records changes and views.
type AuditPage struct {
	Records []AuditRecord `json:"records"` // newest first
	Next    uint64        `json:"next,omitempty" doc:"cursor for older records; absent if there are none"`
	Since   time.Time     `json:"since,omitzero" doc:"earliest time covered by this response"`
}

// Status is a node's health and queue totals.
type Status struct {
	Node     string    `json:"node"`
	Version  string    `json:"version"`
	Started  time.Time `json:"started,omitzero"`
	Ready    bool      `json:"ready"`
	Reasons  []string  `json:"reasons,omitempty" doc:"reasons why the node is not ready"`
	Warnings []string  `json:"warnings,omitempty" doc:"problems that need attention but do not affect readiness"`
	Leader   string    `json:"leader,omitempty"`
	Messages int64     `json:"messages" doc:"messages in queues and mailboxes, counted once per queue"`
	Bytes    int64     `json:"bytes"`
	Queues   int64     `json:"queues" doc:"non-empty queues"`
	Failing  int64     `json:"failing" doc:"queues whose last delivery attempt failed"`
	Refused  int64     `json:"refused" doc:"queues whose server refuses all mail, regardless of the message"`
	Active   int64     `json:"active" doc:"queues with an active delivery session"`
	Held     int64     `json:"held" doc:"queues on hold"`

	HeldMessages int64 `json:"held_messages" doc:"messages held individually, by a queue hold or by a suspension"`
	Suspensions  int64 `json:"suspensions,omitempty" doc:"active delivery suspensions"`

	Mailboxes       int64 `json:"mailboxes,omitempty" doc:"number of mailboxes included in queues"`
	MailboxMessages int64 `json:"mailbox_messages,omitempty" doc:"number of mailbox messages included in messages"`
	MailboxBytes    int64 `json:"mailbox_bytes,omitempty" doc:"size of the mailbox messages included in bytes"`

	Sweep time.Time `json:"last_sweep,omitzero"`

	ProviderDomains []mail.Domain `json:"provider_domains,omitempty" doc:"the domains at which every login is an email address (node.provider_domains)"`

	RecipientDelimiter *string `json:"recipient_delimiter,omitempty" doc:"node.recipient_delimiter; absent if it is the default, +"`
	Smarthost          string  `json:"smarthost,omitempty" doc:"delivery.smarthost as a route, with its TLS policy"`
	MaxForwards        int     `json:"max_forwards,omitempty" doc:"relay.max_forwards"`

	Limits ServerLimits `json:"limits,omitzero" doc:"this node's configured limits"`

	Encryption *Encryption `json:"encryption,omitempty" doc:"encryption at rest status; absent if disabled"`

	Recovery *Recovery `json:"recovery,omitempty" doc:"what could be restored if all nodes were lost; absent on a test copy"`
	TestCopy bool      `json:"test_copy,omitempty" doc:"the server was restored with --test, so it accepts and sends no mail"`

	Rules []Rule `json:"rules,omitempty" doc:"active rules, and ended rules that still hold mail"`

	Confinement *Sandbox `json:"confinement,omitempty" doc:"sandbox status; absent if not reported"`

	UnmatchedLogins []UnmatchedLogin `json:"unmatched_logins,omitempty" doc:"the latest user names in login events that match no account, on any node; newest first"`

	Protocol int             `json:"protocol,omitempty" doc:"protocol version in use"`
	Rollback *RollbackWindow `json:"rollback_window,omitempty" doc:"present while the upgrade can be rolled back"`

	WarningDetails []WarningDetail `json:"warning_details,omitempty" doc:"the cause of each warning, in the same order; absent if not reported"`
}
