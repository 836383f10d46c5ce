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
	register(a, call("POST", "/sessions", tag, "log-in", "Log in with a username and password or a login link, and get a temporary bearer token", ScopeOpen), s.logIn)
	register(a, needs(anyRows, call("POST", "/sessions/issuer", tag, "ask-issuer", "Get the OpenID Connect authorization URL for staff single sign-on", ScopeOpen)), s.askIssuer)
	register(a, call("POST", "/sessions/links", tag, "send-link", "Send a login link by email", ScopeOpen), s.sendLink)
	register(a, call("GET", "/sessions", tag, "list-sessions", "List login sessions, as JSON lines of SessionInfo", ScopeRead), s.listSessions)
	register(a, call("DELETE", "/sessions", tag, "end-sessions", "Revoke a session, or all sessions of a user", ScopeAdmin), s.endSessions)
	register(a, forEverybody(call("GET", "/me", tag, "me", "Get the caller's identity and permissions", ScopeOpen)), s.me)
	register(a, forEverybody(call("DELETE", "/me", tag, "log-out", "Log out of the current session", ScopeOpen)), s.logOut)
	register(a, forEverybody(call("GET", "/me/sessions", tag, "own-sessions", "List your sessions, as JSON lines of SessionInfo", ScopeOpen)), s.ownSessions)
	register(a, forEverybody(call("DELETE", "/me/sessions", tag, "end-own-sessions", "Revoke one of your sessions, or all except the current one", ScopeOpen)), s.endOwnSessions)
	register(a, forEverybody(call("PUT", "/me/password", tag, "change-password", "Change your password and revoke all your sessions. Customers use PUT /accounts/{login}/password", ScopeOpen)), s.changePassword)
	register(a, forEverybody(call("POST", "/me/factor", tag, "new-factor", "Generate a 2FA secret; it takes effect once confirmed", ScopeOpen)), s.newFactor)
	register(a, recentOnly(forEverybody(call("PUT", "/me/factor", tag, "put-factor", "Confirm 2FA setup with a code, and get recovery codes", ScopeOpen))), s.putFactor)
	register(a, forEverybody(call("DELETE", "/me/factor", tag, "remove-factor", "Disable your two-factor authentication; requires a code", ScopeOpen)), s.removeFactor)
	register(a, call("POST", "/accounts/{login}/visits", "accounts", "visit-account", "View the portal as a customer for the rest of the session; this is recorded in the account's audit log", ScopeRead), s.visit)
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
	Who string `query:"who" doc:"filter by person/NAME (staff user or partner), account/LOGIN (customer) or reader/ADDRESS (per-address quarantine user); person/ and oidc/ match all users of that type"`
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
	Who string `query:"who" doc:"revoke all sessions of person/NAME, account/LOGIN or reader/ADDRESS"`
}) (*struct{}, error) {
	if (in.ID == "") == (in.Who == "") {
		return nil, mail.Fail(mail.Invalid, "specify exactly one of id (a session) and who (a user)")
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
	return d, mail.Fail(mail.Invalid, "id: invalid session ID; use an ID from the session list")
}

func (s *Server) leave(ctx context.Context, c users.Leave) error {
	n, err := s.deps.People.Leave(ctx, c)
	if err == nil && n == 0 {
		err = mail.Fail(mail.NotFound, "the session does not exist or has ended")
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
	ID string `query:"id" doc:"revoke only this session"`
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
		err = mail.Fail(mail.NotFound, "the session does not exist or has ended")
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
	return nil, mail.Fail(mail.Invalid, "this endpoint requires a login session, not an API token")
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
		return nil, fmt.Errorf("cannot view account %s: %w", login, err)
	}
	return nil, nil
}
