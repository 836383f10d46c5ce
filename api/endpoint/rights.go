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

// Owner finds whose the things are that a request names. Empty, or an error that says that
// there is no such thing: nobody's.
type Owner func(directory.Reader, huma.Context) (mail.Login, error)

const OwnerMeta = "owner"

// ForAccount opens a call to callers who have an account, for what is theirs. A call of
// which this is not said is closed to them.
func ForAccount(of Owner, op huma.Operation) huma.Operation {
	op.Metadata[OwnerMeta] = of
	op.Description = "An account token can also call this endpoint, for that account's own data."
	return op
}

// ForEverybody opens a call to all who have logged in, and to all tokens.
func ForEverybody(op huma.Operation) huma.Operation {
	op.Metadata[OwnerMeta] = Owner(OfCaller)
	op.Metadata[everybodyMeta] = true
	return op
}

const (
	everybodyMeta = "everybody"
	readerMeta    = "reader"  // whoever reads one address may make the call, for that
	partnerMeta   = "partner" // a partner may make it without naming an account
	ownMeta       = "own"     // no partner makes it for his customer
	privateMeta   = "private" // nobody makes it who has logged in as another than the customer
	recentMeta    = "recent"  // nobody makes it whose log-in was a while ago
	GlanceMeta    = "glance"  // a partner who makes it does not look at his customer's pages yet
)

// RecentOnly is for calls by which a session that somebody else has got hold of, at a desk that was left
// alone, would let him in for good: it needs a log-in of the last half hour. All else can be undone, and
// the audit tells of it. Tokens and the admin socket are not asked again. Every endpoint that creates
// or exports a lasting secret needs it.
func RecentOnly(op huma.Operation) huma.Operation {
	op.Metadata[recentMeta] = true
	return op
}

// IsRecent asks the same of a customer, and of his partner, where a call leads his mail elsewhere: letters with links
// to log in are among it.
func (c Caller) IsRecent() error {
	if c.Account != "" {
		return c.NeedRecent()
	}
	return nil
}

// NotForPartners is for what is a customer's own: with his password a partner would see his mail after he
// has gone to another one.
func NotForPartners(op huma.Operation) huma.Operation {
	op.Metadata[ownMeta] = true
	return op
}

// NotForPeople is for a customer's folders. The provider's people open one message at a time, by a
// call that writes it down; here they would search all of them, and write in his name (doc/design/mailbox.md).
func NotForPeople(op huma.Operation) huma.Operation {
	op.Metadata[privateMeta] = true
	op.Description += " Among logged-in users, only the customer has access."
	return op
}

// ForReader opens a call about mail in quarantine to whoever reads one address. What others get, too,
// is not his: see Caller.Address.
func ForReader(op huma.Operation) huma.Operation {
	op.Metadata[readerMeta] = true
	return op
}

// AtAGlance is for what the list of a partner's customers tells of each: see noteLook.
func AtAGlance(op huma.Operation) huma.Operation {
	op.Metadata[GlanceMeta] = true
	return op
}

// ForPartner opens a call that lists what partners have brought.
func ForPartner(op huma.Operation) huma.Operation {
	op.Metadata[partnerMeta] = true
	return op
}

// Refusal says why a call is not for a caller, whatever it names; empty: it is.
func (c Caller) Refusal(op *huma.Operation) string {
	need, _ := op.Metadata[ScopeMeta].(Scope)
	if c.Old && op.Metadata[recentMeta] != nil {
		return wire.LogInAgain
	}
	if op.Metadata[everybodyMeta] != nil {
		return ""
	}
	switch {
	case c.Bare:
		return c.Name + " must set up two-factor authentication first (portal.require_factor)"
	case c.Scope == ScopeReader && op.Metadata[readerMeta] != nil:
		return ""
	case c.Partner != "" && op.Metadata[ownMeta] != nil:
		return "only the customer can do this, not a partner"
	case op.Metadata[privateMeta] != nil && c.Session != nil && c.Role != "customer":
		return "only the customer can access their folders"
	case need == "" || !c.Scope.Allows(need):
		return "this endpoint requires scope " + string(need) + ", but " + c.Name + " has scope " + string(c.Scope)
	case c.Account != "" && op.Metadata[OwnerMeta] == nil:
		return "this endpoint is for the provider only, and " + c.Name + " is restricted to account " + string(c.Account)
	case c.Partner != "" && c.Account == "" && op.Metadata[partnerMeta] == nil:
		return "specify the customer with the header " + wire.ForHeader + ": LOGIN"
	}
	return ""
}

// OfLogin, OfDomain and OfQueue are for calls whose path names such a thing.

func OfLogin(_ directory.Reader, ctx huma.Context) (mail.Login, error) {
	return LoginOf(ctx.Param("login"))
}

func OfDomain(dir directory.Reader, ctx huma.Context) (mail.Login, error) {
	d, err := DomainOf(dir, ctx.Param("domain"))
	if err != nil {
		return "", err
	}
	return d.Login, nil
}

func OfQueue(_ directory.Reader, ctx huma.Context) (mail.Login, error) {
	return LoginOf(string(spool.QueueName(ctx.Param("kind") + "/" + ctx.Param("name")).Login()))
}

// OfCaller is for calls that tell of nobody, and for those that look themselves at who asks:
// lists, searches, and what a body names. They leave out what he does not see (Caller.sees).
func OfCaller(_ directory.Reader, ctx huma.Context) (mail.Login, error) {
	return CallerOf(ctx.Context()).Account, nil
}

// Sees reports whether a caller may know of what is this account's. What is nobody's, as
// mail to the world, is only for callers without an account.
func (c Caller) Sees(login mail.Login) bool {
	return c.Account == login && login != "" || c.Account == "" && c.Partner == ""
}

// NotHis answers for what is another's as for what is not there.
func (c Caller) NotHis() error {
	return mail.Fail(mail.NotFound, fmt.Sprintf("not found in account %s", c.Account))
}
