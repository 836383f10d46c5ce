package endpoint

import (
	"context"
	"net/netip"
	"slices"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Scope determines which operations a caller may use.
type Scope string

// Scopes. ScopeAdmin includes all others.
const (
	ScopeAdmin Scope = "admin"
	ScopeRead  Scope = "read"  // read everything except message content
	ScopeLogin Scope = "login" // report login events

	ScopeMetrics Scope = "metrics" // read /metrics only

	// The following scopes are for login sessions and endpoints; tokens cannot have them.
	ScopeHelpdesk   Scope = "help"   // ScopeRead, plus retrying queues
	ScopeQuarantine Scope = "reader" // access the quarantined mail of one address
	ScopeInbox      Scope = "inbox"  // read and answer the queued mail of one address
	ScopePublic     Scope = "open"   // marks an endpoint that requires no scope
)

// Allows reports whether s includes the required scope.
func (s Scope) Allows(required Scope) bool {
	return s == ScopeAdmin || s == required || required == ScopePublic || s == ScopeHelpdesk && required == ScopeRead
}

// Caller is the identity and permissions of the client that made a request.
type Caller struct {
	Name      string // name in the audit log: "root@admin.sock", "token:portal", "person/marloes"
	Role      string // see wire.Me
	Scope     Scope
	Account   mail.Login   // restricts the caller to this account; empty if unrestricted
	Address   mail.Address // if set, restricts the caller to the quarantine or the emergency inbox of this address
	Mailbox   mail.Address // set if Account is a user mailbox, once ownership has been checked; see ForMailboxUser
	Partner   string       // the partner's name; a partner must specify which customer a request is for
	ViaSocket bool

	Session    *users.Session // nil unless the caller is a logged-in user
	OnBehalfOf string         // the account requested in wire.ForHeader; see actOnBehalf in package api
	StaleLogin bool           // the login is too old for RequireRecentLogin
	NeedsTOTP  bool           // the user must set up two-factor authentication first

	HelpdeskRelease bool // the setting api.helpdesk_release; see ReleasesSpam

	MoveToken string // the credential of a cluster that moves an account here; see ForMoveSource

	TokenFirstSeen mail.Time // when this node first read the caller's account token; 0 for other callers
}

// CallerKey is the context key for a request's Caller.
type CallerKey struct{}

// CallerOf returns the caller stored in ctx, or the zero Caller if there is none.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(CallerKey{}).(Caller)
	return c
}

// SetRole gives the caller the role and the corresponding scope of the portal user with the given name.
func (c *Caller) SetRole(r users.Role, name string) error {
	c.Role = string(r)
	switch r {
	case users.Operator:
		c.Scope = ScopeAdmin
	case users.Helpdesk, users.Support:
		c.Scope = ScopeHelpdesk
	case users.Partner:
		c.Scope, c.Partner = ScopeAdmin, name
	default:
		return mail.Failf(mail.Denied, "unknown role %q", r)
	}
	return nil
}

// HasHelpdeskRole reports whether the caller is a staff user who must not see message content: the help desk or support.
// It is also true while that user views the portal as a customer.
func (c Caller) HasHelpdeskRole() bool {
	return c.Role == string(users.Helpdesk) || c.Role == string(users.Support)
}

// Remedy words a remedy that operators and customers can apply, but no other staff. remedy has the form
// "to release it: COMMAND".
func (c Caller) Remedy(remedy string) string {
	if c.HasHelpdeskRole() {
		return "ask an operator " + remedy
	}
	return remedy
}

// OperatorRemedy is Remedy for a remedy that only operators can apply. Customers and partners do not see it.
func (c Caller) OperatorRemedy(remedy string) string {
	if c.Account != "" {
		return "contact your provider"
	}
	return c.Remedy(remedy)
}

// CanSeeMailIn reports whether the caller may see the messages of a queue, including those in its trash.
func (c Caller) CanSeeMailIn(q spool.QueueName) bool {
	return c.CanSee(q.Login()) && (c.Partner == "" || !q.RestoreTarget().IsMailbox())
}

// VisibleQueues removes the queues whose messages the caller may not see. nil, which means all queues, stays nil.
func (c Caller) VisibleQueues(queues []spool.QueueName) []spool.QueueName {
	return slices.DeleteFunc(queues, func(q spool.QueueName) bool { return !c.CanSeeMailIn(q) })
}

// CheckRecentLogin refuses a session whose login is not recent. Tokens and the admin socket always pass.
// Endpoints use RequireRecentLogin, unless only some of their requests create a secret.
func (c Caller) CheckRecentLogin() error {
	if c.StaleLogin {
		return mail.Fail(mail.Denied, wire.LogInAgain).WithCode(mail.CodeLoginNotRecent)
	}
	return nil
}

// ClientAddrKey is the context key for the client's IP address, a netip.Addr.
type ClientAddrKey struct{}

// ClientAddr returns the client IP address stored in ctx, or the zero address if there is none.
func ClientAddr(ctx context.Context) netip.Addr {
	a, _ := ctx.Value(ClientAddrKey{}).(netip.Addr)
	return a
}

// IsSupport reports whether the caller has the rights of the support role: ScopeHelpdesk and the endpoints with
// ForSupport. It is false while the user views the portal as a customer.
func (c Caller) IsSupport() bool { return c.Scope == ScopeHelpdesk && c.Role == string(users.Support) }

// ReleasesSpam reports whether the caller is a support or help desk user who may release quarantined spam, and no other mail.
func (c Caller) ReleasesSpam() bool {
	if c.IsSupport() {
		return true
	}
	return c.Scope == ScopeHelpdesk && c.HelpdeskRelease
}

// CanSeeDeleted reports whether the caller may see and restore mail that customers have deleted.
func (c Caller) CanSeeDeleted() bool { return c.Account == "" && c.Partner == "" }
