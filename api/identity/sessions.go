package identity

import (
	"cmp"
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

// Lifetimes of sessions and login links.
const (
	staffSessionLifetime    = 8 * time.Hour // shorter, because staff can see all accounts
	CustomerSessionLifetime = 12 * time.Hour
	totpStepLifetime        = 5 * time.Minute // time allowed between entering the password and the 2FA code
	LinkLifetime            = 30 * time.Minute
)

// sessionTokenPrefix starts every session token, so that other tokens need no session lookup.
const sessionTokenPrefix = "session_"

// SessionHandler serves portal logins and sessions, including login links, second factors and passkeys.
type SessionHandler struct {
	KeepSubjects func() bool        // the setting history.subjects
	Operations   *[]*huma.Operation // all endpoints of the API

	Node      Node
	Hasher    PasswordHasher
	Store     UserStore
	Auth      Authenticator
	OIDC      OIDCProvider // may be nil
	PortalURL func() string
	Log       *slog.Logger
	Hostname  string
	Replica   endpoint.Replica // may be nil

	Streams *endpoint.Streamer
}

// RegisterSessions adds the session endpoints to the API.
func (h *SessionHandler) RegisterSessions(a huma.API) {
	g := endpoint.NewGroup(a, "sessions")
	g.WithScope(endpoint.ScopePublic).Handle("POST", "/sessions", "log-in",
		"Log in with a username and password or a login link, and get a temporary bearer token", h.logIn)
	g.WithFreshness(endpoint.AllowStale).WithScope(endpoint.ScopePublic).Handle("POST", "/sessions/issuer", "ask-issuer",
		"Get the OpenID Connect authorization URL for staff single sign-on", h.startOIDCLogin)
	g.WithScope(endpoint.ScopePublic).Handle("POST", "/sessions/links", "send-link", "Send a login link by email", h.requestLink)
	g.WithReadScope().Handle("GET", "/sessions", "list-sessions", "List login sessions, as JSON lines of SessionInfo", h.listSessions)
	g.Handle("DELETE", "/sessions", "end-sessions", "Revoke a session, or all sessions of a user", h.endSessions)
	g.ForAnyCaller().ForInboxUser().WithScope(endpoint.ScopePublic).Handle("GET", "/me", "me", "Get the caller's identity and permissions", h.getMe)
	g.ForAnyCaller().ForInboxUser().WithScope(endpoint.ScopePublic).Handle("DELETE", "/me", "log-out", "Log out of the current session", h.logOut)
	g.ForAnyCaller().WithScope(endpoint.ScopePublic).Handle("GET", "/me/sessions", "own-sessions",
		"List your sessions, as JSON lines of SessionInfo", h.listOwnSessions)
	g.ForAnyCaller().WithScope(endpoint.ScopePublic).Handle("DELETE", "/me/sessions", "end-own-sessions",
		"Revoke one of your sessions, or all except the current one", h.endOwnSessions)
	g.ForAnyCaller().WithScope(endpoint.ScopePublic).Handle("POST", "/me/factor", "new-factor",
		"Generate a 2FA secret; it takes effect once confirmed", h.newTOTP)
	g.ForAnyCaller().RequireRecentLogin().WithScope(endpoint.ScopePublic).Handle("PUT", "/me/factor", "put-factor",
		"Confirm 2FA setup with a code, and get recovery codes", h.enableTOTP)
	g.ForAnyCaller().WithScope(endpoint.ScopePublic).Handle("DELETE", "/me/factor", "remove-factor",
		"Disable your two-factor authentication; requires a code", h.disableTOTP)
	g.WithTag("accounts").WithReadScope().Handle("POST", "/accounts/{login}/visits", "visit-account",
		"View the portal as a customer for the rest of the session; this is recorded in the account's audit log", h.viewAccount)
}

// newToken returns a random session token and its digest. Only the digest is stored.
func (h *SessionHandler) newToken() (string, users.Digest) {
	token := sessionTokenPrefix + h.Hasher.GenerateSecret()
	return token, sha256.Sum256([]byte(token))
}

func (h *SessionHandler) listSessions(_ context.Context, in *struct {
	Principal string `query:"who" doc:"filter by person/NAME (staff user or partner), account/LOGIN (customer) or reader/ADDRESS (per-address quarantine user); person/ and oidc/ match all users of that type"`
}) (*huma.StreamResponse, error) {
	return h.streamSessions(users.Principal(in.Principal), 0), nil
}

// streamSessions lists the unexpired sessions of a principal. A nonzero ownerCreated omits the sessions of former
// accounts with the same name.
func (h *SessionHandler) streamSessions(principal users.Principal, ownerCreated mail.Time) *huma.StreamResponse {
	reader, now := h.Store.Users(), h.Node.Now()
	return endpoint.List(h.Streams, func(errp *error) iter.Seq[users.Session] {
		return func(yield func(users.Session) bool) {
			for session := range reader.Sessions(principal, errp) {
				if !session.Link && session.Expires > now && (ownerCreated == 0 || session.OwnerCreated == ownerCreated) && !yield(session) {
					return
				}
			}
		}
	}, 0, func(session users.Session) any {
		return wire.SessionInfo{ID: hex.EncodeToString(session.Digest[:]), Who: string(session.Principal), Since: session.Since.Std(), Until: session.Expires.Std(), From: session.ClientAddr, Name: session.Name}
	})
}

func (h *SessionHandler) endSessions(ctx context.Context, in *struct {
	ID        string `query:"id"`
	Principal string `query:"who" doc:"revoke all sessions of person/NAME, account/LOGIN or reader/ADDRESS"`
}) (*struct{}, error) {
	if (in.ID == "") == (in.Principal == "") {
		return nil, mail.Fail(mail.Invalid, "specify exactly one of id (a session) and who (a user)")
	}
	c := users.EndSessions{Principal: users.Principal(in.Principal), By: endpoint.CallerOf(ctx).Name}
	var err error
	if in.ID != "" {
		c.Digest, err = parseDigest(in.ID)
	}
	if err == nil {
		err = h.proposeEndSessions(ctx, c)
	}
	return nil, err
}

func parseDigest(id string) (d users.Digest, err error) {
	if b, err := hex.DecodeString(id); err == nil && len(b) == len(d) {
		return users.Digest(b), nil
	}
	return d, mail.InvalidField("id", "invalid session ID; use an ID from the session list")
}

func (h *SessionHandler) proposeEndSessions(ctx context.Context, c users.EndSessions) error {
	n, err := command.Propose(ctx, h.Store, c)
	if err == nil && n == 0 {
		err = mail.Fail(mail.NotFound, "the session does not exist or has ended")
	}
	return err
}

func (h *SessionHandler) listOwnSessions(ctx context.Context, _ *struct{}) (*huma.StreamResponse, error) {
	session, err := callerSession(ctx)
	if err != nil {
		return nil, err
	}
	return h.streamSessions(session.Principal, session.OwnerCreated), nil
}

func (h *SessionHandler) endOwnSessions(ctx context.Context, in *struct {
	ID string `query:"id" doc:"revoke only this session"`
}) (*struct{}, error) {
	session, err := callerSession(ctx)
	if err != nil {
		return nil, err
	}
	if in.ID == "" {
		_, err = command.Propose(ctx, h.Store, users.EndSessions{Principal: session.Principal, Digest: session.Digest})
		return nil, err
	}
	d, err := parseDigest(in.ID)
	if err != nil {
		return nil, err
	}
	target, err := h.Store.Users().Session(d)
	if err == nil && (target == nil || target.Principal != session.Principal) {
		err = mail.Fail(mail.NotFound, "the session does not exist or has ended")
	}
	if err != nil {
		return nil, err
	}
	return nil, h.proposeEndSessions(ctx, users.EndSessions{Digest: d})
}

func (h *SessionHandler) getMe(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.Me], error) {
	c := endpoint.CallerOf(ctx)
	out := wire.Me{Name: c.Name, Role: c.Role, Account: c.Account, Address: cmp.Or(c.Address, c.Mailbox), Scope: string(c.Scope)}
	out.ReleasesSpam = c.ReleasesSpam()
	out.Operations = c.PermittedOperations(*h.Operations)
	out.HistorySubjects = h.KeepSubjects() && c.CanReadHistoryOf(c.Account)
	out.HistoryFrom = c.HistoryFromAccess(h.KeepSubjects())
	if session := c.Session; session != nil {
		out.Since, out.Until, out.From, out.Session = session.Since.Std(), session.Expires.Std(), session.ClientAddr, hex.EncodeToString(session.Digest[:])
		out.RecentUntil = RecentUntil(session).Std()
		out.Need, out.Letter, out.Own = c.NeedsTOTP, session.ViaEmailLink, session.Principal.User() != "" || session.Principal.Account() != ""
		totp, err := LookupTOTP(h.Store.Users(), session.Principal, session.OwnerCreated)
		if err != nil {
			return nil, err
		}
		if totp != nil {
			out.Factor, out.Spare = true, len(totp.RecoveryCodes)
		}
	}
	return endpoint.Respond(out), nil
}

// callerSession returns the caller's login session, or an error if the caller has none.
func callerSession(ctx context.Context) (*users.Session, error) {
	if session := endpoint.CallerOf(ctx).Session; session != nil {
		return session, nil
	}
	return nil, mail.Fail(mail.Invalid, "this endpoint requires a login session, not an API token")
}

func (h *SessionHandler) logOut(ctx context.Context, _ *struct{}) (*struct{}, error) {
	session, err := callerSession(ctx)
	if err != nil {
		return nil, err
	}
	_, err = command.Propose(ctx, h.Store, users.EndSessions{Digest: session.Digest})
	return nil, err
}

func (h *SessionHandler) viewAccount(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.Impersonation
}) (*struct{}, error) {
	session, err := callerSession(ctx)
	if err != nil {
		return nil, err
	}
	view := users.ViewAccount{Digest: session.Digest, Login: in.Login, By: endpoint.CallerOf(ctx).Name, Reason: in.Body.Reason}
	if err := command.Do(ctx, h.Store, view); err != nil {
		return nil, fmt.Errorf("cannot view account %s: %w", in.Login, err)
	}
	return nil, nil
}
