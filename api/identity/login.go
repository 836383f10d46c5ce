package identity

import (
	"cmp"
	"context"
	"crypto/sha256"
	"net/netip"
	"strings"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// OIDCProvider authenticates staff users with an external OpenID Connect issuer. The authorization response is
// verified by this server and by the issuer; no endpoint lets a client assert its own identity.
type OIDCProvider interface {
	// Enabled reports whether an issuer is currently configured.
	Enabled() bool
	// BeginLogin returns the authorization URL at which the user authenticates.
	BeginLogin(context.Context, wire.OIDCRequest) (wire.OIDCRedirect, error)
	// Redeem exchanges an authorization response with the issuer for the user's identity.
	Redeem(context.Context, wire.OIDCCallback) (OIDCIdentity, error)
}

// OIDCIdentity is a user authenticated by an OpenID Connect issuer. Issuer and Subject identify the user; the other
// fields may change between logins.
type OIDCIdentity struct {
	Issuer, Subject string
	Name            string
	Role            users.Role
	AuthTime        time.Time // when the issuer authenticated the user; zero if unknown
}

// BadCredentialsText is the error text for a failed password login. It reveals neither whether the user exists nor
// which credential was wrong.
const BadCredentialsText = "incorrect username or password"

func (h *SessionHandler) logIn(ctx context.Context, in *struct{ Body wire.LogIn }) (*endpoint.Response[wire.LoggedIn], error) {
	req := &in.Body
	if req.InboxCode != "" {
		return h.logInToInbox(ctx, req.InboxCode)
	}
	token, digest := h.newToken()
	start, err := h.authenticate(ctx, req, token)
	if err != nil {
		h.Log.Info("login failed", "from", addrString(endpoint.ClientAddr(ctx)), "error", err)
		return nil, h.redactLoginError(req, endpoint.ClientAddr(ctx), err)
	}
	start.Digest = digest
	principal := start.Session.Principal
	totp, err := LookupTOTP(h.Store.Users(), principal, start.Session.OwnerCreated)
	if err != nil {
		return nil, err
	}
	if totp != nil && req.Passkey == nil { // a passkey already counts as two factors
		if req.Code == "" {
			return h.beginTOTPStep(ctx, start, token)
		}
		if err := h.verifyTOTP(ctx, &start, totp, req.Code); err != nil {
			h.Log.Info("2FA code rejected", "who", string(principal), "from", start.Session.ClientAddr, "error", err)
			return nil, err
		}
	}
	if err := h.Store.StartSession(ctx, start); err != nil {
		return nil, err
	}
	h.Log.Info("logged in", "who", principal.AuditName(start.Session.Name), "from", start.Session.ClientAddr)
	return endpoint.Respond(wire.LoggedIn{Token: token, Until: h.Node.Now().Std().Add(start.Lifetime).UTC()}), nil
}

// redactLoginError replaces the reason for a denied password login with BadCredentialsText. For denied and
// rate-limited logins, it adds the number of attempts left. Other errors are returned unchanged.
func (h *SessionHandler) redactLoginError(req *wire.LogIn, clientAddr netip.Addr, err error) error {
	kind := mail.KindOf(err)
	byPassword := req.Link == "" && req.Issued == nil && req.Passkey == nil
	rejected := kind == mail.Denied || kind == mail.Limit
	if !byPassword || !rejected || h.Auth.IsDisabled(err) || directory.IsMoving(err) {
		return err
	}
	text, code := err.Error(), mail.CodeOf(err)
	if kind == mail.Denied {
		text, code = BadCredentialsText, ""
	}
	remaining, wait := h.Auth.RemainingAttempts(req.Name, clientAddr)
	tries := wire.AttemptsLeft{Left: remaining, Wait: int((wait + time.Second - 1) / time.Second)}
	return &mail.Error{Kind: kind, Code: code, Err: &wire.LoginError{Text: text, Tries: tries}}
}

// authenticate identifies a user by password, login link, passkey or OpenID Connect, and returns the command that
// starts their session. token is the token of the new session.
func (h *SessionHandler) authenticate(ctx context.Context, req *wire.LogIn, token string) (users.StartSession, error) {
	clientAddr := endpoint.ClientAddr(ctx)
	start := users.StartSession{Lifetime: CustomerSessionLifetime, Session: users.Session{ClientAddr: addrString(clientAddr)}}
	switch {
	case req.Link != "":
		return start, h.authenticateLink(ctx, &start, req.Link, token)
	case req.Issued != nil:
		return start, h.authenticateOIDC(ctx, &start, req.Issued)
	case req.Passkey != nil:
		return start, h.authenticatePasskey(&start, req.Passkey)
	case req.Name == "" || req.Password == "":
		return start, mail.Fail(mail.Invalid, "a username and password are required")
	}
	if name, err := users.CheckName(req.Name); err == nil {
		user, err := h.Store.Users().User(name)
		if err != nil {
			return start, err
		}
		if user != nil && !user.Disabled {
			err := h.Auth.CheckUser(ctx, name, user.Hash, req.Password, clientAddr)
			if err == nil {
				start.Session.Principal, start.Session.OwnerCreated, start.Session.PasswordSetAt, start.Lifetime = users.UserPrincipal(name), user.Created, user.PasswordSetAt, staffSessionLifetime
				return start, nil
			}
			// A customer may have the same name.
			if a, aerr := h.Node.Directory().Account(mail.Login(name)); aerr != nil || a == nil {
				return start, cmp.Or(aerr, err)
			}
		}
	}
	return start, h.authenticateAccount(ctx, &start, req, clientAddr, token)
}

func (h *SessionHandler) authenticateAccount(ctx context.Context, start *users.StartSession, req *wire.LogIn, clientAddr netip.Addr, token string) error {
	grant, err := h.Auth.Authenticate(ctx, req.Name, req.Password, clientAddr)
	if err == nil && grant.Client.Server != "" {
		err = mail.Fail(mail.Invalid, "a sending account cannot use the portal; log in with the main account")
	}
	if err != nil {
		return err
	}
	start.Session.Principal, start.Session.OwnerCreated, start.Session.PasswordSetAt = users.AccountPrincipal(grant.Client.Login), grant.AccountCreated, grant.SetAt
	start.Session.SealedPassword, err = sealPassword(token, grant.RadiusPassword)
	return err
}

// authenticateLink fills in start from a login link, which was either mailed or returned by beginTOTPStep. A link
// issued before the last password change is invalid.
func (h *SessionHandler) authenticateLink(ctx context.Context, start *users.StartSession, link, token string) error {
	l, err := h.LookupSession(ctx, link)
	if err != nil {
		return err
	}
	invalid := l == nil || !l.Link || l.Expires <= h.Node.Now()
	if !invalid && l.Principal.Account() != "" {
		passwordSetAt, err := h.Node.Credentials().PasswordSetAt(l.Principal.Account(), l.OwnerCreated)
		if err != nil {
			return err
		}
		if invalid = passwordSetAt != l.PasswordSetAt; !invalid && !l.AwaitingTOTP {
			if invalid, err = h.isLinkRevoked(l); err != nil {
				return err
			}
		}
	}
	if !invalid && l.InheritedSince != 0 {
		start.Lifetime = l.InheritedSince.Add(CustomerSessionLifetime).Sub(h.Node.Now())
		invalid = start.Lifetime <= 0
	}
	if invalid {
		return mail.Fail(mail.Denied, "this link has expired or was already used; request a new one").
			WithCode(mail.CodeLinkExpired)
	}
	clientAddr := start.Session.ClientAddr
	start.LinkDigest, start.Session = l.Digest, *l
	start.Session.ClientAddr, start.Session.Link, start.Session.AwaitingTOTP, start.Session.ViaEmailLink = clientAddr, false, false, !l.AwaitingTOTP
	if l.Principal.User() != "" {
		start.Lifetime = staffSessionLifetime
	}
	password, err := OpenPassword(link, l.SealedPassword)
	if err != nil {
		return err
	}
	start.Session.SealedPassword, err = sealPassword(token, password)
	return err
}

func (h *SessionHandler) authenticateOIDC(ctx context.Context, start *users.StartSession, callback *wire.OIDCCallback) error {
	if h.OIDC == nil || !h.OIDC.Enabled() {
		return oidcDisabledError()
	}
	user, err := h.OIDC.Redeem(ctx, *callback)
	if err != nil {
		return err
	}
	if !user.Role.IsStaff() {
		return mail.Failf(mail.Denied, "%s is not in a group that is allowed to log in", user.Name)
	}
	start.Lifetime, start.Session.Principal, start.Session.Name, start.Session.Role = oidcSessionLifetime(user.AuthTime, time.Now()), users.OIDCPrincipal(user.Issuer, user.Subject), user.Name, user.Role
	return nil
}

func oidcDisabledError() error {
	return mail.Fail(mail.NotFound, "single sign-on is not configured; see the setting portal.oidc")
}

func (h *SessionHandler) startOIDCLogin(ctx context.Context, in *struct{ Body wire.OIDCRequest }) (*endpoint.Response[wire.OIDCRedirect], error) {
	if h.OIDC == nil || !h.OIDC.Enabled() {
		return nil, oidcDisabledError()
	}
	out, err := h.OIDC.BeginLogin(ctx, in.Body)
	return endpoint.Respond(out), err
}

func addrString(a netip.Addr) string {
	if !a.IsValid() {
		return ""
	}
	return a.String()
}

// beginTOTPStep returns a short-lived login link to a user whose password was correct. The user completes the login
// by sending that link with a 2FA code.
func (h *SessionHandler) beginTOTPStep(ctx context.Context, start users.StartSession, token string) (*endpoint.Response[wire.LoggedIn], error) {
	if start.LinkDigest != (users.Digest{}) {
		return nil, mail.Fail(mail.Invalid, "a 2FA code is required")
	}
	start.Session.Link, start.Session.AwaitingTOTP, start.Lifetime = true, true, totpStepLifetime
	if err := h.Store.StartSession(ctx, start); err != nil {
		return nil, err
	}
	return endpoint.Respond(wire.LoggedIn{Link: token}), nil
}

// LookupSession returns the session of a token, or nil if there is none. On a miss it catches up with the cluster
// and tries again, because another node may have just created the session.
func (h *SessionHandler) LookupSession(ctx context.Context, token string) (*users.Session, error) {
	if !strings.HasPrefix(token, sessionTokenPrefix) {
		return nil, nil
	}
	digest := users.Digest(sha256.Sum256([]byte(token)))
	session, err := h.Store.Users().Session(digest)
	if session != nil || err != nil || h.Replica == nil {
		return session, err
	}
	if err := endpoint.WaitFresh(ctx, h.Replica, endpoint.BestEffort); err != nil {
		return nil, err
	}
	return h.Store.Users().Session(digest)
}

// PasswordChangedError returns the error for a session that a password change has ended.
func PasswordChangedError() error {
	return mail.Fail(mail.Denied, "the password has changed; log in with the new password")
}

// CheckEnabled returns mail.Denied if an account is disabled. It applies to every login method.
func CheckEnabled(a *directory.Account) error {
	if a.Inactive == "" {
		return nil
	}
	return mail.Failf(mail.Denied, "account %s is disabled", a.Login).
		WithCode(mail.CodeAccountDisabled)
}
