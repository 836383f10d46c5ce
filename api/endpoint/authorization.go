package endpoint

import (
	"fmt"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file keeps a caller who has an account to what is that account's. He must not learn
// what else there is either, so there are two answers for him:
//
//	403  the call is not for him, whatever it names
//	404  what he names is not there, or is another's: the same words for both

// OwnerFunc finds whose the things are that a request names. Empty, or an error that says that
// there is no such thing: nobody's.
type OwnerFunc func(directory.Reader, huma.Context) (mail.Login, error)

const OwnerMeta = "owner"

// ForAccount opens a call to callers who have an account, for what is theirs. A call of
// which this is not said is closed to them.
func ForAccount(owner OwnerFunc, op huma.Operation) huma.Operation {
	op.Metadata[OwnerMeta] = owner
	op.Description = "An account token can also call this endpoint, for that account's own data."
	return op
}

// ForAnyCaller opens a call to all who have logged in, and to all tokens.
func ForAnyCaller(op huma.Operation) huma.Operation {
	op.Metadata[OwnerMeta] = OwnerFunc(ByCaller)
	op.Metadata[anyCallerMeta] = true
	return op
}

const (
	anyCallerMeta      = "everybody"
	quarantineUserMeta = "reader"  // whoever reads one address may make the call, for that
	partnerMeta        = "partner" // a partner may make it without naming an account
	noPartnerMeta      = "own"     // no partner makes it for his customer
	customerOnlyMeta   = "private" // nobody makes it who has logged in as another than the customer
	recentLoginMeta    = "recent"  // nobody makes it whose log-in was a while ago
	NoViewAuditMeta    = "glance"  // a partner who makes it does not look at his customer's pages yet
)

// RequireRecentLogin is for calls by which a session that somebody else has got hold of, at a desk that was left
// alone, would let him in for good: it needs a log-in of the last half hour. All else can be undone, and
// the audit tells of it. Tokens and the admin socket are not asked again. Every endpoint that creates
// or exports a lasting secret needs it.
func RequireRecentLogin(op huma.Operation) huma.Operation {
	op.Metadata[recentLoginMeta] = true
	return op
}

// CheckRecentCustomerLogin asks the same of a customer, and of his partner, where a call leads his mail elsewhere: letters with links
// to log in are among it.
func (c Caller) CheckRecentCustomerLogin() error {
	if c.Account != "" {
		return c.CheckRecentLogin()
	}
	return nil
}

// NotForPartners is for what is a customer's own: with his password a partner would see his mail after he
// has gone to another one.
func NotForPartners(op huma.Operation) huma.Operation {
	op.Metadata[noPartnerMeta] = true
	return op
}

// NotForStaff is for a customer's folders. The provider's people open one message at a time, by a
// call that writes it down; here they would search all of them, and write in his name (doc/design/mailbox.md).
func NotForStaff(op huma.Operation) huma.Operation {
	op.Metadata[customerOnlyMeta] = true
	op.Description += " Among logged-in users, only the customer has access."
	return op
}

// ForQuarantineUser opens a call about mail in quarantine to whoever reads one address. What others get, too,
// is not his: see Caller.Address.
func ForQuarantineUser(op huma.Operation) huma.Operation {
	op.Metadata[quarantineUserMeta] = true
	return op
}

// WithoutViewAudit is for what the list of a partner's customers tells of each: see noteLook.
func WithoutViewAudit(op huma.Operation) huma.Operation {
	op.Metadata[NoViewAuditMeta] = true
	return op
}

// ForPartner opens a call that lists what partners have brought.
func ForPartner(op huma.Operation) huma.Operation {
	op.Metadata[partnerMeta] = true
	return op
}

// DenialReason says why a call is not for a caller, whatever it names; empty: it is.
func (c Caller) DenialReason(op *huma.Operation) string {
	required, _ := op.Metadata[ScopeMeta].(Scope)
	if c.StaleLogin && op.Metadata[recentLoginMeta] != nil {
		return wire.LogInAgain
	}
	if op.Metadata[anyCallerMeta] != nil {
		return ""
	}
	switch {
	case c.NeedsTOTP:
		return c.Name + " must set up two-factor authentication first (portal.require_factor)"
	case c.Scope == ScopeQuarantine && op.Metadata[quarantineUserMeta] != nil:
		return ""
	case c.Partner != "" && op.Metadata[noPartnerMeta] != nil:
		return "only the customer can do this, not a partner"
	case op.Metadata[customerOnlyMeta] != nil && c.Session != nil && c.Role != "customer":
		return "only the customer can access their folders"
	case required == "" || !c.Scope.Allows(required):
		return "this endpoint requires scope " + string(required) + ", but " + c.Name + " has scope " + string(c.Scope)
	case c.Account != "" && op.Metadata[OwnerMeta] == nil:
		return "this endpoint is for the provider only, and " + c.Name + " is restricted to account " + string(c.Account)
	case c.Partner != "" && c.Account == "" && op.Metadata[partnerMeta] == nil:
		return "specify the customer with the header " + wire.ForHeader + ": LOGIN"
	}
	return ""
}

// ByLogin, ByDomain and ByQueue are for calls whose path names such a thing.

func ByLogin(_ directory.Reader, ctx huma.Context) (mail.Login, error) {
	return ParseLogin(ctx.Param("login"))
}

func ByDomain(dir directory.Reader, ctx huma.Context) (mail.Login, error) {
	d, err := LookupDomain(dir, ctx.Param("domain"))
	if err != nil {
		return "", err
	}
	return d.Login, nil
}

func ByQueue(_ directory.Reader, ctx huma.Context) (mail.Login, error) {
	return ParseLogin(string(spool.QueueName(ctx.Param("kind") + "/" + ctx.Param("name")).Login()))
}

// ByCaller is for calls that tell of nobody, and for those that look themselves at who asks:
// lists, searches, and what a body names. They leave out what he does not see (Caller.sees).
func ByCaller(_ directory.Reader, ctx huma.Context) (mail.Login, error) {
	return CallerOf(ctx.Context()).Account, nil
}

// CanSee reports whether a caller may know of what is this account's. What is nobody's, as
// mail to the world, is only for callers without an account.
func (c Caller) CanSee(login mail.Login) bool {
	return c.Account == login && login != "" || c.Account == "" && c.Partner == ""
}

// NotFoundError answers for what is another's as for what is not there.
func (c Caller) NotFoundError() error {
	return mail.Fail(mail.NotFound, fmt.Sprintf("not found in account %s", c.Account))
}
