package endpoint

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Scope is what a caller may do.
type Scope string

// The scopes. Admin may do all that the others may.
const (
	ScopeAdmin Scope = "admin"
	ScopeRead  Scope = "read"  // look at everything but the text of mail
	ScopeLogin Scope = "login" // tell login events

	ScopeMetrics Scope = "metrics" // read /metrics and nothing else

	// Of people who have logged in; no token has them.
	ScopeHelpdesk   Scope = "help"   // Read, and try queues again
	ScopeQuarantine Scope = "reader" // mail in quarantine for one address
	ScopePublic     Scope = "open"   // of calls: for everybody
)

func (s Scope) Allows(required Scope) bool {
	return s == ScopeAdmin || s == required || required == ScopePublic || s == ScopeHelpdesk && required == ScopeRead
}

// Caller is who makes a call.
type Caller struct {
	Name      string // for the audit: "root@admin.sock", "token:portal", "person/marloes"
	Role      string // see wire.Me
	Scope     Scope
	Account   mail.Login   // he may do it with what is this account's; empty: with everything
	Address   mail.Address // and only with mail in quarantine for this address; empty: with all
	Partner   string       // he has to say for which of his customers' accounts he makes the call
	ViaSocket bool

	Session    *users.Session // nil: he has not logged in, but has a token
	OnBehalfOf string         // as he asked for: see onBehalf
	StaleLogin bool           // his log-in was a while ago
	NeedsTOTP  bool           // he has to set up his second factor first

	TokenFirstSeen mail.Time // when this node first read the caller's account token; 0 for other callers
}

type CallerKey struct{}

func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(CallerKey{}).(Caller)
	return c
}

func (c *Caller) SetRole(r users.Role, name string) error {
	c.Role = string(r)
	switch r {
	case users.Operator:
		c.Scope = ScopeAdmin
	case users.Helpdesk:
		c.Scope = ScopeHelpdesk
	case users.Partner:
		c.Scope, c.Partner = ScopeAdmin, name
	default:
		return mail.Fail(mail.Denied, fmt.Sprintf("unknown role %q", r))
	}
	return nil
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
		return mail.Fail(mail.Denied, wire.LogInAgain)
	}
	return nil
}

// ClientAddrKey is for the address from which somebody logs in: a netip.Addr.
type ClientAddrKey struct{}

func ClientAddr(ctx context.Context) netip.Addr {
	a, _ := ctx.Value(ClientAddrKey{}).(netip.Addr)
	return a
}

// CanSeeDeleted reports whether the caller may see and restore mail that customers have deleted.
func (c Caller) CanSeeDeleted() bool { return c.Account == "" && c.Partner == "" }
