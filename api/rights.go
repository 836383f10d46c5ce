package api

import (
	"context"
	"fmt"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file keeps a caller who has an account to what is that account's. He must not learn
// what else there is either, so there are two answers for him:
//
//	403  the call is not for him, whatever it names
//	404  what he names is not there, or is another's: the same words for both

// owner finds whose the things are that a request names. Empty, or an error that says that
// there is no such thing: nobody's.
type owner func(*Server, huma.Context) (mail.Login, error)

const ownerMeta = "owner"

// forAccount opens a call to callers who have an account, for what is theirs. A call of
// which this is not said is closed to them.
func forAccount(of owner, op huma.Operation) huma.Operation {
	op.Metadata[ownerMeta] = of
	op.Description = "An account token can also call this endpoint, for that account's own data."
	return op
}

// forEverybody opens a call to all who have logged in, and to all tokens.
func forEverybody(op huma.Operation) huma.Operation {
	op.Metadata[ownerMeta] = owner(ofCaller)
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
	glanceMeta    = "glance"  // a partner who makes it does not look at his customer's pages yet
)

// recentOnly is for calls by which a session that somebody else has got hold of, at a desk that was left
// alone, would let him in for good: it needs a log-in of the last half hour. All else can be undone, and
// the audit tells of it. Tokens and the admin socket are not asked again. Every endpoint that creates
// or exports a lasting secret needs it.
func recentOnly(op huma.Operation) huma.Operation {
	op.Metadata[recentMeta] = true
	return op
}

// isRecent asks the same of a customer, and of his partner, where a call leads his mail elsewhere: letters with links
// to log in are among it.
func (c Caller) isRecent() error {
	if c.Account != "" {
		return c.needRecent()
	}
	return nil
}

// notForPartners is for what is a customer's own: with his password a partner would see his mail after he
// has gone to another one.
func notForPartners(op huma.Operation) huma.Operation {
	op.Metadata[ownMeta] = true
	return op
}

// notForPeople is for a customer's folders. The provider's people open one message at a time, by a
// call that writes it down; here they would search all of them, and write in his name (doc/design/mailbox.md).
func notForPeople(op huma.Operation) huma.Operation {
	op.Metadata[privateMeta] = true
	op.Description += " Among logged-in users, only the customer has access."
	return op
}

// forReader opens a call about mail in quarantine to whoever reads one address. What others get, too,
// is not his: see Caller.Address.
func forReader(op huma.Operation) huma.Operation {
	op.Metadata[readerMeta] = true
	return op
}

// atAGlance is for what the list of a partner's customers tells of each: see noteLook.
func atAGlance(op huma.Operation) huma.Operation {
	op.Metadata[glanceMeta] = true
	return op
}

// forPartner opens a call that lists what partners have brought.
func forPartner(op huma.Operation) huma.Operation {
	op.Metadata[partnerMeta] = true
	return op
}

// refusal says why a call is not for a caller, whatever it names; empty: it is.
func (c Caller) refusal(op *huma.Operation) string {
	need, _ := op.Metadata[scopeMeta].(Scope)
	if c.old && op.Metadata[recentMeta] != nil {
		return wire.LogInAgain
	}
	if op.Metadata[everybodyMeta] != nil {
		return ""
	}
	switch {
	case c.bare:
		return c.Name + " must set up two-factor authentication first (portal.require_factor)"
	case c.Scope == ScopeReader && op.Metadata[readerMeta] != nil:
		return ""
	case c.Partner != "" && op.Metadata[ownMeta] != nil:
		return "only the customer can do this, not a partner"
	case op.Metadata[privateMeta] != nil && c.session != nil && c.Role != "customer":
		return "only the customer can access their folders"
	case need == "" || !c.Scope.allows(need):
		return "this endpoint requires scope " + string(need) + ", but " + c.Name + " has scope " + string(c.Scope)
	case c.Account != "" && op.Metadata[ownerMeta] == nil:
		return "this endpoint is for the provider only, and " + c.Name + " is restricted to account " + string(c.Account)
	case c.Partner != "" && c.Account == "" && op.Metadata[partnerMeta] == nil:
		return "specify the customer with the header " + wire.ForHeader + ": LOGIN"
	}
	return ""
}

// ofLogin, ofDomain and ofQueue are for calls whose path names such a thing.

func ofLogin(_ *Server, ctx huma.Context) (mail.Login, error) { return loginOf(ctx.Param("login")) }

func ofDomain(s *Server, ctx huma.Context) (mail.Login, error) {
	d, err := s.domain(ctx.Param("domain"))
	if err != nil {
		return "", err
	}
	return d.Login, nil
}

func ofQueue(_ *Server, ctx huma.Context) (mail.Login, error) {
	return loginOf(string(spool.QueueName(ctx.Param("kind") + "/" + ctx.Param("name")).Login()))
}

// ofCaller is for calls that tell of nobody, and for those that look themselves at who asks:
// lists, searches, and what a body names. They leave out what he does not see (Caller.sees).
func ofCaller(_ *Server, ctx huma.Context) (mail.Login, error) {
	return callerOf(ctx.Context()).Account, nil
}

// checkAccount lets a call run that is about what the caller may see. It reads whose that is
// from rows as fresh as those that the call reads.
func (s *Server) checkAccount(a huma.API) func(huma.Context, func(huma.Context)) {
	return func(ctx huma.Context, next func(huma.Context)) {
		if c := callerOf(ctx.Context()); c.Account != "" {
			if err := s.mayAsk(c, ctx); err != nil {
				huma.WriteErr(a, ctx, problemOf(err).Status, err.Error())
				return
			}
			if err := s.noteLook(ctx.Context(), c, ctx.Operation()); err != nil {
				huma.WriteErr(a, ctx, problemOf(err).Status, err.Error())
				return
			}
		}
		next(ctx)
	}
}

// noteLook writes down that a partner looks at what is his customer's, once in a session. How the customer is, is what
// the list of a partner's customers tells of all of them: that is no look at one.
func (s *Server) noteLook(ctx context.Context, c Caller, op *huma.Operation) error {
	if c.Partner == "" || c.session == nil || slices.Contains(c.session.Looks, c.Account) || op.Metadata[glanceMeta] != nil {
		return nil
	}
	if err := s.deps.People.Look(ctx, users.Look{Digest: c.session.Digest, Login: c.Account, By: c.Name}); err != nil {
		return fmt.Errorf("cannot view account %s because the access cannot be recorded in the audit log: %w", c.Account, err)
	}
	return nil
}

func (s *Server) mayAsk(c Caller, ctx huma.Context) error {
	acct, err := s.deps.Node.Directory().Account(c.Account)
	if acct == nil && err == nil { // a row that does not decode is one
		s.metrics.refused.WithLabelValues("account").Inc()
		return mail.Fail(mail.Denied, fmt.Sprintf("%s is restricted to account %s, which does not exist", c.Name, c.Account))
	}
	if err := s.checkTokenAge(c); err != nil { // again, now that the state is current
		return err
	}
	of, _ := ctx.Operation().Metadata[ownerMeta].(owner)
	login, err := of(s, ctx)
	switch kind := mail.KindOf(err); {
	case err != nil && kind != mail.Invalid && kind != mail.NotFound && kind != mail.Broken:
		return err
	case err != nil || !c.sees(login):
		return c.notHis()
	}
	return nil
}

// sees reports whether a caller may know of what is this account's. What is nobody's, as
// mail to the world, is only for callers without an account.
func (c Caller) sees(login mail.Login) bool {
	return c.Account == login && login != "" || c.Account == "" && c.Partner == ""
}

// notHis answers for what is another's as for what is not there.
func (c Caller) notHis() error {
	return mail.Fail(mail.NotFound, fmt.Sprintf("not found in account %s", c.Account))
}
