package identity

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"iter"
	"log/slog"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// How long log-ins last.
const (
	staffLife    = 8 * time.Hour // of the provider's people, who see everything
	CustomerLife = 12 * time.Hour
	codeLife     = 5 * time.Minute // between the password and the code
	LinkLife     = 30 * time.Minute
)

// sessionBegins marks the tokens of sessions, so that no other token is looked for among them.
const sessionBegins = "session_"

// SessionHandler serves portal logins and sessions, including login links, second factors and passkeys.
type SessionHandler struct {
	Node     Node
	SignIn   SignIn
	People   People
	Gate     Gate
	Issuer   Issuer // may be nil
	PagesURL func() string
	Log      *slog.Logger
	Hostname string
	Replica  endpoint.Replica // may be nil

	Streams *endpoint.Streamer
}

// RegisterSessions adds the session endpoints to the API.
func (h *SessionHandler) RegisterSessions(a huma.API) {
	const tag = "sessions"
	endpoint.Register(a, endpoint.Operation("POST", "/sessions", tag, "log-in", "Log in with a username and password or a login link, and get a temporary bearer token", endpoint.ScopeOpen), h.logIn)
	endpoint.Register(a, endpoint.Needs(endpoint.AnyRows, endpoint.Operation("POST", "/sessions/issuer", tag, "ask-issuer", "Get the OpenID Connect authorization URL for staff single sign-on", endpoint.ScopeOpen)), h.askIssuer)
	endpoint.Register(a, endpoint.Operation("POST", "/sessions/links", tag, "send-link", "Send a login link by email", endpoint.ScopeOpen), h.sendLink)
	endpoint.Register(a, endpoint.Operation("GET", "/sessions", tag, "list-sessions", "List login sessions, as JSON lines of SessionInfo", endpoint.ScopeRead), h.listSessions)
	endpoint.Register(a, endpoint.Operation("DELETE", "/sessions", tag, "end-sessions", "Revoke a session, or all sessions of a user", endpoint.ScopeAdmin), h.endSessions)
	endpoint.Register(a, endpoint.ForEverybody(endpoint.Operation("GET", "/me", tag, "me", "Get the caller's identity and permissions", endpoint.ScopeOpen)), h.me)
	endpoint.Register(a, endpoint.ForEverybody(endpoint.Operation("DELETE", "/me", tag, "log-out", "Log out of the current session", endpoint.ScopeOpen)), h.logOut)
	endpoint.Register(a, endpoint.ForEverybody(endpoint.Operation("GET", "/me/sessions", tag, "own-sessions", "List your sessions, as JSON lines of SessionInfo", endpoint.ScopeOpen)), h.ownSessions)
	endpoint.Register(a, endpoint.ForEverybody(endpoint.Operation("DELETE", "/me/sessions", tag, "end-own-sessions", "Revoke one of your sessions, or all except the current one", endpoint.ScopeOpen)), h.endOwnSessions)
	endpoint.Register(a, endpoint.ForEverybody(endpoint.Operation("POST", "/me/factor", tag, "new-factor", "Generate a 2FA secret; it takes effect once confirmed", endpoint.ScopeOpen)), h.newFactor)
	endpoint.Register(a, endpoint.RecentOnly(endpoint.ForEverybody(endpoint.Operation("PUT", "/me/factor", tag, "put-factor", "Confirm 2FA setup with a code, and get recovery codes", endpoint.ScopeOpen))), h.putFactor)
	endpoint.Register(a, endpoint.ForEverybody(endpoint.Operation("DELETE", "/me/factor", tag, "remove-factor", "Disable your two-factor authentication; requires a code", endpoint.ScopeOpen)), h.removeFactor)
	endpoint.Register(a, endpoint.Operation("POST", "/accounts/{login}/visits", "accounts", "visit-account", "View the portal as a customer for the rest of the session; this is recorded in the account's audit log", endpoint.ScopeRead), h.visit)
}

// newToken draws a token, and gives what is kept of it.
func (h *SessionHandler) newToken() (string, users.Digest) {
	token := sessionBegins + h.SignIn.GenerateSecret()
	return token, sha256.Sum256([]byte(token))
}

func (h *SessionHandler) listSessions(_ context.Context, in *struct {
	Who string `query:"who" doc:"filter by person/NAME (staff user or partner), account/LOGIN (customer) or reader/ADDRESS (per-address quarantine user); person/ and oidc/ match all users of that type"`
}) (*huma.StreamResponse, error) {
	return h.sessionsOf(users.Principal(in.Who), 0), nil
}

// sessionsOf lists sessions. A non-zero of omits those of former accounts with the same name.
func (h *SessionHandler) sessionsOf(who users.Principal, of mail.Time) *huma.StreamResponse {
	rows, now := h.People.Users(), h.Node.Now()
	return endpoint.List(h.Streams, func(errp *error) iter.Seq[users.Session] {
		return func(yield func(users.Session) bool) {
			for one := range rows.Sessions(who, errp) {
				if !one.Link && one.Expires > now && (of == 0 || one.OwnerCreated == of) && !yield(one) {
					return
				}
			}
		}
	}, 0, func(one users.Session) any {
		return wire.SessionInfo{ID: hex.EncodeToString(one.Digest[:]), Who: string(one.Principal), Since: one.Since.Std(), Until: one.Expires.Std(), From: one.ClientAddr, Name: one.Name}
	})
}

func (h *SessionHandler) endSessions(ctx context.Context, in *struct {
	ID  string `query:"id"`
	Who string `query:"who" doc:"revoke all sessions of person/NAME, account/LOGIN or reader/ADDRESS"`
}) (*struct{}, error) {
	if (in.ID == "") == (in.Who == "") {
		return nil, mail.Fail(mail.Invalid, "specify exactly one of id (a session) and who (a user)")
	}
	c := users.EndSessions{Principal: users.Principal(in.Who), By: endpoint.CallerOf(ctx).Name}
	var err error
	if in.ID != "" {
		c.Digest, err = digestOf(in.ID)
	}
	if err == nil {
		err = h.leave(ctx, c)
	}
	return nil, err
}

func digestOf(id string) (d users.Digest, err error) {
	if b, err := hex.DecodeString(id); err == nil && len(b) == len(d) {
		return users.Digest(b), nil
	}
	return d, mail.Fail(mail.Invalid, "id: invalid session ID; use an ID from the session list")
}

func (h *SessionHandler) leave(ctx context.Context, c users.EndSessions) error {
	n, err := command.Propose(ctx, h.People, c)
	if err == nil && n == 0 {
		err = mail.Fail(mail.NotFound, "the session does not exist or has ended")
	}
	return err
}

func (h *SessionHandler) ownSessions(ctx context.Context, _ *struct{}) (*huma.StreamResponse, error) {
	one, err := own(ctx)
	if err != nil {
		return nil, err
	}
	return h.sessionsOf(one.Principal, one.OwnerCreated), nil
}

func (h *SessionHandler) endOwnSessions(ctx context.Context, in *struct {
	ID string `query:"id" doc:"revoke only this session"`
}) (*struct{}, error) {
	one, err := own(ctx)
	if err != nil {
		return nil, err
	}
	if in.ID == "" {
		_, err = command.Propose(ctx, h.People, users.EndSessions{Principal: one.Principal, Digest: one.Digest})
		return nil, err
	}
	d, err := digestOf(in.ID)
	if err != nil {
		return nil, err
	}
	that, err := h.People.Users().Session(d)
	if err == nil && (that == nil || that.Principal != one.Principal) {
		err = mail.Fail(mail.NotFound, "the session does not exist or has ended")
	}
	if err != nil {
		return nil, err
	}
	return nil, h.leave(ctx, users.EndSessions{Digest: d})
}

func (h *SessionHandler) me(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.Me], error) {
	c := endpoint.CallerOf(ctx)
	out := wire.Me{Name: c.Name, Role: c.Role, Account: c.Account, Address: c.Address, Scope: string(c.Scope)}
	if one := c.Session; one != nil {
		out.Since, out.Until, out.From, out.Session = one.Since.Std(), one.Expires.Std(), one.ClientAddr, hex.EncodeToString(one.Digest[:])
		out.RecentUntil = RecentUntil(one).Std()
		out.Need, out.Letter, out.Own = c.Bare, one.ViaEmailLink, one.Principal.User() != "" || one.Principal.Account() != ""
		f, err := FactorOf(h.People.Users(), one.Principal, one.OwnerCreated)
		if err != nil {
			return nil, err
		}
		if f != nil {
			out.Factor, out.Spare = true, len(f.RecoveryCodes)
		}
	}
	return &endpoint.Response[wire.Me]{Body: out}, nil
}

// own is the session of who makes a call.
func own(ctx context.Context) (*users.Session, error) {
	if one := endpoint.CallerOf(ctx).Session; one != nil {
		return one, nil
	}
	return nil, mail.Fail(mail.Invalid, "this endpoint requires a login session, not an API token")
}

func (h *SessionHandler) logOut(ctx context.Context, _ *struct{}) (*struct{}, error) {
	one, err := own(ctx)
	if err != nil {
		return nil, err
	}
	_, err = command.Propose(ctx, h.People, users.EndSessions{Digest: one.Digest})
	return nil, err
}

func (h *SessionHandler) visit(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.Visit
}) (*struct{}, error) {
	login, err := endpoint.LoginOf(in.Login)
	if err != nil {
		return nil, err
	}
	one, err := own(ctx)
	if err != nil {
		return nil, err
	}
	if err := command.Do(ctx, h.People, users.ViewAccount{Digest: one.Digest, Login: login, By: endpoint.CallerOf(ctx).Name, Reason: in.Body.Reason}); err != nil {
		return nil, fmt.Errorf("cannot view account %s: %w", login, err)
	}
	return nil, nil
}
