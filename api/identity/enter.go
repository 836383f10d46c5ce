package identity

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Issuer is another server that finds out who the provider's people are (OpenID Connect). What it answers
// somebody is looked at here and by it: there is no call by which one could vouch for himself.
type Issuer interface {
	// Enabled reports whether there is one just now.
	Enabled() bool
	// Ask says where somebody proves who he is.
	Ask(context.Context, wire.Ask) (wire.Asked, error)
	// Redeem asks the issuer whom it has meant by its answer.
	Redeem(context.Context, wire.Issued) (Vouched, error)
}

// Vouched is somebody whom an issuer knows. Issuer and Subject are who he is; the rest may change.
type Vouched struct {
	Issuer, Subject string
	Name            string
	Role            users.Role
	Authenticated   time.Time // when the issuer authenticated the user; zero if unknown
}

// NotTogether is all that a stranger hears of a wrong log-in: neither who there is, nor what is wrong.
const NotTogether = "incorrect username or password"

func (h *SessionHandler) logIn(ctx context.Context, in *struct{ Body wire.LogIn }) (*endpoint.Response[wire.LoggedIn], error) {
	b := &in.Body
	if err := h.People.Ready(); err != nil {
		return nil, err
	}
	token, digest := h.newToken()
	e, err := h.whoEnters(ctx, b, token)
	if err != nil {
		h.Log.Info("login failed", "from", addrText(endpoint.FromOf(ctx)), "error", err)
		return nil, h.unsaid(b, endpoint.FromOf(ctx), err)
	}
	e.Digest = digest
	who := e.Session.Principal
	f, err := FactorOf(h.People.Users(), who, e.Session.OwnerCreated)
	if err != nil {
		return nil, err
	}
	if f != nil && b.Passkey == nil { // the device has asked for more than a password
		if b.Code == "" {
			return h.halfway(ctx, e, token)
		}
		if err := h.prove(ctx, &e, f, b.Code); err != nil {
			h.Log.Info("2FA code rejected", "who", string(who), "from", e.Session.ClientAddr, "error", err)
			return nil, err
		}
	}
	if err := h.People.StartSession(ctx, e); err != nil {
		return nil, err
	}
	h.Log.Info("logged in", "who", who.AuditName(e.Session.Name), "from", e.Session.ClientAddr)
	return &endpoint.Response[wire.LoggedIn]{Body: wire.LoggedIn{Token: token, Until: h.Node.Now().Std().Add(e.Lifetime).UTC()}}, nil
}

// unsaid leaves out of an error what a stranger must not learn, and tells how often he may try.
func (h *SessionHandler) unsaid(b *wire.LogIn, from netip.Addr, err error) error {
	kind := mail.KindOf(err)
	if b.Link != "" || b.Issued != nil || b.Passkey != nil || kind != mail.Denied && kind != mail.Limit || h.Gate.IsDisabled(err) {
		return err
	}
	text := err.Error()
	if kind == mail.Denied {
		text = NotTogether
	}
	left, wait := h.Gate.RemainingAttempts(b.Name, from)
	return &mail.Error{Kind: kind, Err: &wire.WrongLogIn{Text: text, Tries: wire.Tries{Left: left, Wait: int((wait + time.Second - 1) / time.Second)}}}
}

// whoEnters finds who it is by his password, by a link or a passkey that he has, or by another server's word.
// token is that of the new session.
func (h *SessionHandler) whoEnters(ctx context.Context, b *wire.LogIn, token string) (users.StartSession, error) {
	from := endpoint.FromOf(ctx)
	e := users.StartSession{Lifetime: CustomerLife, Session: users.Session{ClientAddr: addrText(from)}}
	switch {
	case b.Link != "":
		return e, h.byLink(ctx, &e, b.Link, token)
	case b.Issued != nil:
		return e, h.byIssuer(ctx, &e, b.Issued)
	case b.Passkey != nil:
		return e, h.byPasskey(&e, b.Passkey)
	case b.Name == "" || b.Password == "":
		return e, mail.Fail(mail.Invalid, "a username and password are required")
	}
	if name, err := users.CheckName(b.Name); err == nil {
		p, err := h.People.Users().User(name)
		if err != nil {
			return e, err
		}
		if p != nil && !p.Disabled {
			err := h.Gate.CheckUser(ctx, name, p.Hash, b.Password, from)
			if err == nil {
				e.Session.Principal, e.Session.OwnerCreated, e.Session.PasswordSetAt, e.Lifetime = users.UserPrincipal(name), p.Created, p.PasswordSetAt, staffLife
				return e, nil
			}
			// A customer may have the same name.
			if a, aerr := h.Node.Directory().Account(mail.Login(name)); aerr != nil || a == nil {
				return e, cmp.Or(aerr, err)
			}
		}
	}
	return e, h.byAccount(ctx, &e, b, from, token)
}

func (h *SessionHandler) byAccount(ctx context.Context, e *users.StartSession, b *wire.LogIn, from netip.Addr, token string) error {
	g, err := h.Gate.Authenticate(ctx, b.Name, b.Password, from)
	if err == nil && g.Client.Server != "" {
		err = mail.Fail(mail.Invalid, "a sending account cannot use the portal; log in with the main account")
	}
	if err != nil {
		return err
	}
	e.Session.Principal, e.Session.OwnerCreated, e.Session.PasswordSetAt = users.AccountPrincipal(g.Client.Login), g.AccountCreated, g.SetAt
	e.Session.SealedPassword, err = sealPassword(token, g.RadiusPassword)
	return err
}

// byLink goes on with a log-in that was offered. One from before a change of the password is over.
func (h *SessionHandler) byLink(ctx context.Context, e *users.StartSession, link, token string) error {
	l, err := h.Session(ctx, link)
	if err != nil {
		return err
	}
	over := l == nil || !l.Link || l.Expires <= h.Node.Now()
	if !over && l.Principal.Account() != "" {
		pass, err := PassOf(h.Node.Secrets(), l.Principal.Account(), l.OwnerCreated)
		if err != nil {
			return err
		}
		if over = pass != l.PasswordSetAt; !over && !l.AwaitingTOTP {
			if over, err = h.linkRevoked(l); err != nil {
				return err
			}
		}
	}
	if !over && l.InheritedSince != 0 {
		e.Lifetime = l.InheritedSince.Add(CustomerLife).Sub(h.Node.Now())
		over = e.Lifetime <= 0
	}
	if over {
		return mail.Fail(mail.Denied, "this link has expired or was already used; request a new one")
	}
	from := e.Session.ClientAddr
	e.LinkDigest, e.Session = l.Digest, *l
	e.Session.ClientAddr, e.Session.Link, e.Session.AwaitingTOTP, e.Session.ViaEmailLink = from, false, false, !l.AwaitingTOTP
	if l.Principal.User() != "" {
		e.Lifetime = staffLife
	}
	password, err := OpenPassword(link, l.SealedPassword)
	if err != nil {
		return err
	}
	e.Session.SealedPassword, err = sealPassword(token, password)
	return err
}

func (h *SessionHandler) byIssuer(ctx context.Context, e *users.StartSession, answer *wire.Issued) error {
	if h.Issuer == nil || !h.Issuer.Enabled() {
		return noIssuer()
	}
	who, err := h.Issuer.Redeem(ctx, *answer)
	if err != nil {
		return err
	}
	if who.Role != users.Operator && who.Role != users.Helpdesk {
		return mail.Fail(mail.Denied, fmt.Sprintf("%s is not in a group that is allowed to log in", who.Name))
	}
	e.Lifetime, e.Session.Principal, e.Session.Name, e.Session.Role = issuedLife(who.Authenticated, time.Now()), users.OIDCPrincipal(who.Issuer, who.Subject), who.Name, who.Role
	return nil
}

func noIssuer() error {
	return mail.Fail(mail.NotFound, "single sign-on is not configured; see the setting portal.oidc")
}

func (h *SessionHandler) askIssuer(ctx context.Context, in *struct{ Body wire.Ask }) (*endpoint.Response[wire.Asked], error) {
	if h.Issuer == nil || !h.Issuer.Enabled() {
		return nil, noIssuer()
	}
	out, err := h.Issuer.Ask(ctx, in.Body)
	return &endpoint.Response[wire.Asked]{Body: out}, err
}

func addrText(a netip.Addr) string {
	if !a.IsValid() {
		return ""
	}
	return a.String()
}

// halfway lets somebody whose password was right come again with a code.
func (h *SessionHandler) halfway(ctx context.Context, e users.StartSession, token string) (*endpoint.Response[wire.LoggedIn], error) {
	if e.LinkDigest != (users.Digest{}) {
		return nil, mail.Fail(mail.Invalid, "a 2FA code is required")
	}
	e.Session.Link, e.Session.AwaitingTOTP, e.Lifetime = true, true, codeLife
	if err := h.People.StartSession(ctx, e); err != nil {
		return nil, err
	}
	return &endpoint.Response[wire.LoggedIn]{Body: wire.LoggedIn{Link: token}}, nil
}

// Session is the one of a token; nil: there is none. Another node may have begun it just now.
func (h *SessionHandler) Session(ctx context.Context, token string) (*users.Session, error) {
	if !strings.HasPrefix(token, sessionBegins) {
		return nil, nil
	}
	digest := users.Digest(sha256.Sum256([]byte(token)))
	one, err := h.People.Users().Session(digest)
	if one != nil || err != nil || h.Replica == nil {
		return one, err
	}
	if err := endpoint.WaitFresh(ctx, h.Replica, endpoint.IfCan); err != nil {
		return nil, err
	}
	return h.People.Users().Session(digest)
}

func NewPasswordSince() error {
	return mail.Fail(mail.Denied, "the password has changed; log in with the new password")
}

// NotClosed refuses the customer of an account that is closed, however he has logged in.
func NotClosed(a *directory.Account) error {
	if a.Inactive == "" {
		return nil
	}
	return mail.Fail(mail.Denied, fmt.Sprintf("account %s is disabled: %s", a.Login, a.Inactive))
}

// PassOf is when the password of an account was set; 0: none is kept here.
func PassOf(secrets credentials.Reader, login mail.Login, made mail.Time) (mail.Time, error) {
	k, err := secrets.Secret(relay.Client{Login: login})
	if err != nil || k == nil || k.AccountCreated != made {
		return 0, err
	}
	return k.SetAt, nil
}
