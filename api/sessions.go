package api

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"iter"
	"net/netip"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// How long log-ins last.
const (
	staffLife    = 8 * time.Hour // of the provider's people, who see everything
	customerLife = 12 * time.Hour
	codeLife     = 5 * time.Minute // between the password and the code
	linkLife     = 30 * time.Minute
)

// sessionBegins marks the tokens of sessions, so that no other token is looked for among them.
const sessionBegins = "session_"

func (s *Server) registerSessions(a huma.API) {
	const tag = "sessions"
	register(a, call("POST", "/sessions", tag, "log-in", "Log in with a name and a password, or by a link, and get a bearer token for a while", ScopeOpen), s.logIn)
	register(a, needs(anyRows, call("POST", "/sessions/issuer", tag, "ask-issuer", "Learn where somebody of the provider proves who he is to another server (OpenID Connect)", ScopeOpen)), s.askIssuer)
	register(a, call("POST", "/sessions/links", tag, "send-link", "Send somebody a letter with a link by which he can log in", ScopeOpen), s.sendLink)
	register(a, call("GET", "/sessions", tag, "list-sessions", "Who is logged in, as JSON lines of SessionInfo", ScopeRead), s.listSessions)
	register(a, call("DELETE", "/sessions", tag, "end-sessions", "End a session, or all of somebody", ScopeAdmin), s.endSessions)
	register(a, forEverybody(call("GET", "/me", tag, "me", "Who makes this call, and what he may", ScopeOpen)), s.me)
	register(a, forEverybody(call("DELETE", "/me", tag, "log-out", "End the session by which this call is made", ScopeOpen)), s.logOut)
	register(a, forEverybody(call("GET", "/me/sessions", tag, "own-sessions", "Where one is logged in, as JSON lines of SessionInfo", ScopeOpen)), s.ownSessions)
	register(a, forEverybody(call("DELETE", "/me/sessions", tag, "end-own-sessions", "End one of one's own sessions, or all but the one by which this call is made", ScopeOpen)), s.endOwnSessions)
	register(a, forEverybody(call("PUT", "/me/password", tag, "change-password", "Change one's own password; all sessions end. Customers: PUT /accounts/{login}/password", ScopeOpen)), s.changePassword)
	register(a, forEverybody(call("POST", "/me/factor", tag, "new-factor", "Make up a second factor for oneself; it counts when it was confirmed", ScopeOpen)), s.newFactor)
	register(a, recentOnly(forEverybody(call("PUT", "/me/factor", tag, "put-factor", "Confirm one's new second factor by a code, and get spare codes", ScopeOpen))), s.putFactor)
	register(a, forEverybody(call("DELETE", "/me/factor", tag, "remove-factor", "Take one's second factor, by a code of it", ScopeOpen)), s.removeFactor)
	register(a, call("POST", "/accounts/{login}/visits", "accounts", "visit-account", "See the pages of an account as its customer does, for as long as the session lasts; his trail tells of it", ScopeRead), s.visit)
}

// fromKey is for the address from which somebody logs in: a netip.Addr.
type fromKey struct{}

func fromOf(ctx context.Context) netip.Addr {
	a, _ := ctx.Value(fromKey{}).(netip.Addr)
	return a
}

// newToken draws a token, and gives what is kept of it.
func (s *Server) newToken() (string, users.Digest) {
	token := sessionBegins + s.deps.SignIn.Secret()
	return token, sha256.Sum256([]byte(token))
}

func (s *Server) listSessions(_ context.Context, in *struct {
	Who string `query:"who" doc:"only those of person/NAME, account/LOGIN or reader/ADDRESS; person/ and oidc/: of all the provider's people"`
}) (*huma.StreamResponse, error) {
	return s.sessionsOf(users.Who(in.Who), 0), nil
}

// sessionsOf lists sessions. A non-zero of omits those of former accounts with the same name.
func (s *Server) sessionsOf(who users.Who, of mail.Time) *huma.StreamResponse {
	rows, now := s.deps.People.People(), s.deps.Node.Now()
	return list(s, func(errp *error) iter.Seq[users.Session] {
		return func(yield func(users.Session) bool) {
			for one := range rows.Sessions(who, errp) {
				if !one.Link && one.Until > now && (of == 0 || one.Of == of) && !yield(one) {
					return
				}
			}
		}
	}, 0, func(one users.Session) any {
		return wire.SessionInfo{ID: hex.EncodeToString(one.Digest[:]), Who: string(one.Who), Since: one.Since.Std(), Until: one.Until.Std(), From: one.From, Name: one.Name}
	})
}

func (s *Server) endSessions(ctx context.Context, in *struct {
	ID  string `query:"id"`
	Who string `query:"who" doc:"all of person/NAME, account/LOGIN or reader/ADDRESS"`
}) (*struct{}, error) {
	if (in.ID == "") == (in.Who == "") {
		return nil, mail.Fail(mail.Invalid, "give the id of a session, or whose sessions; exactly one of them")
	}
	c := users.Leave{Who: users.Who(in.Who), By: callerOf(ctx).Name}
	var err error
	if in.ID != "" {
		c.Digest, err = digestOf(in.ID)
	}
	if err == nil {
		err = s.leave(ctx, c)
	}
	return nil, err
}

func digestOf(id string) (d users.Digest, err error) {
	if b, err := hex.DecodeString(id); err == nil && len(b) == len(d) {
		return users.Digest(b), nil
	}
	return d, mail.Fail(mail.Invalid, "id: it is not one of a list of sessions")
}

func (s *Server) leave(ctx context.Context, c users.Leave) error {
	n, err := s.deps.People.Leave(ctx, c)
	if err == nil && n == 0 {
		err = mail.Fail(mail.NotFound, "there is no such session any more")
	}
	return err
}

func (s *Server) ownSessions(ctx context.Context, _ *struct{}) (*huma.StreamResponse, error) {
	one, err := own(ctx)
	if err != nil {
		return nil, err
	}
	return s.sessionsOf(one.Who, one.Of), nil
}

func (s *Server) endOwnSessions(ctx context.Context, in *struct {
	ID string `query:"id" doc:"only this one"`
}) (*struct{}, error) {
	one, err := own(ctx)
	if err != nil {
		return nil, err
	}
	if in.ID == "" {
		_, err = s.deps.People.Leave(ctx, users.Leave{Who: one.Who, Digest: one.Digest})
		return nil, err
	}
	d, err := digestOf(in.ID)
	if err != nil {
		return nil, err
	}
	that, err := s.deps.People.People().Session(d)
	if err == nil && (that == nil || that.Who != one.Who) {
		err = mail.Fail(mail.NotFound, "there is no such session any more")
	}
	if err != nil {
		return nil, err
	}
	return nil, s.leave(ctx, users.Leave{Digest: d})
}

func (s *Server) me(ctx context.Context, _ *struct{}) (*body[wire.Me], error) {
	c := callerOf(ctx)
	out := wire.Me{Name: c.Name, Role: c.Role, Account: c.Account, Address: c.Address, Scope: string(c.Scope)}
	if one := c.session; one != nil {
		out.Since, out.Until, out.From, out.Session = one.Since.Std(), one.Until.Std(), one.From, hex.EncodeToString(one.Digest[:])
		out.RecentUntil = recentUntil(one).Std()
		out.Need, out.Letter, out.Own = c.bare, one.Letter, one.Who.Person() != "" || one.Who.Account() != ""
		f, err := s.factorOf(one.Who, one.Of)
		if err != nil {
			return nil, err
		}
		if f != nil {
			out.Factor, out.Spare = true, len(f.Spare)
		}
	}
	return &body[wire.Me]{out}, nil
}

// own is the session of who makes a call.
func own(ctx context.Context) (*users.Session, error) {
	if one := callerOf(ctx).session; one != nil {
		return one, nil
	}
	return nil, mail.Fail(mail.Invalid, "this is for people who have logged in; a token has no session")
}

func (s *Server) logOut(ctx context.Context, _ *struct{}) (*struct{}, error) {
	one, err := own(ctx)
	if err != nil {
		return nil, err
	}
	_, err = s.deps.People.Leave(ctx, users.Leave{Digest: one.Digest})
	return nil, err
}

func (s *Server) visit(ctx context.Context, in *struct {
	LoginPath
	Body wire.Visit
}) (*struct{}, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	one, err := own(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.deps.People.Look(ctx, users.Look{Digest: one.Digest, Login: login, By: callerOf(ctx).Name, Reason: in.Body.Reason}); err != nil {
		return nil, fmt.Errorf("account %s cannot be looked at: %w", login, err)
	}
	return nil, nil
}
