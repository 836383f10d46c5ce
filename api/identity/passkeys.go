package identity

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"iter"
	"strings"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/auth/webauthn"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// RegisterPasskeys adds the passkey endpoints to the API.
func (h *SessionHandler) RegisterPasskeys(a huma.API) {
	g := endpoint.NewGroup(a, "passkeys")
	g.WithScope(endpoint.ScopePublic).Handle("POST", "/sessions/passkeys", "ask-passkey",
		"Get a WebAuthn challenge for logging in with a passkey", h.beginPasskeyLogin)
	g.ForAnyCaller().WithScope(endpoint.ScopePublic).Handle("GET", "/me/passkeys", "own-passkeys",
		"List your passkeys, as JSON lines of Passkey", h.listOwnPasskeys)
	g.ForAnyCaller().WithScope(endpoint.ScopePublic).Handle("POST", "/me/passkeys", "new-passkey",
		"Get a WebAuthn challenge for registering a passkey", h.beginPasskeyRegistration)
	g.ForAnyCaller().RequireRecentLogin().WithScope(endpoint.ScopePublic).Handle("PUT", "/me/passkeys", "put-passkey",
		"Register a passkey with the browser's response to the challenge", h.registerPasskey)
	g.ForAnyCaller().RequireRecentLogin().WithScope(endpoint.ScopePublic).Handle("DELETE", "/me/passkeys", "remove-passkey",
		"Remove one of your passkeys", h.removeOwnPasskey)
	g.WithReadScope().Handle("GET", "/passkeys", "list-passkeys", "List a user's passkeys, as JSON lines of Passkey", h.listPasskeys)
	g.RequireRecentLogin().Handle("DELETE", "/passkeys", "drop-passkeys", "Remove one or all of a user's passkeys", h.removeUserPasskeys)
}

// relyingParty derives the WebAuthn relying party, the site for which passkeys are valid, from the portal URL.
func (h *SessionHandler) relyingParty() (webauthn.RelyingParty, error) {
	origin, host := wire.PasskeySite(h.PortalURL())
	if host == "" {
		return webauthn.RelyingParty{}, mail.Fail(mail.Conflict, "passkeys are unavailable: portal.url must be https://HOST, with a hostname rather than an IP address")
	}
	return webauthn.RelyingParty{Origin: origin, Host: host}, nil
}

// loginPurpose is the purpose to which login challenges are bound. A registration challenge is instead bound to the
// digest of the session that requested it.
const loginPurpose = "enter"

// challengeKeys returns the two newest cluster secrets, newest first. The older one may have signed a challenge
// just before the keys were rotated.
func (h *SessionHandler) challengeKeys() (out [][]byte, err error) {
	all, err := h.Node.Policy().Keys()
	if err != nil {
		return nil, err
	}
	for _, k := range all[:min(2, len(all))] {
		if len(k.Secret) > 0 {
			out = append(out, k.Secret)
		}
	}
	if len(out) == 0 {
		return nil, mail.Fail(mail.Unavailable, "the cluster is still initializing; try again in a minute")
	}
	return out, nil
}

func (h *SessionHandler) newChallenge(purpose string) (challenge wire.PasskeyChallenge, err error) {
	rp, err := h.relyingParty()
	if err != nil {
		return challenge, err
	}
	keys, err := h.challengeKeys()
	if err != nil {
		return challenge, err
	}
	random := sha256.Sum256([]byte(h.Hasher.GenerateSecret()))
	return wire.PasskeyChallenge{Host: rp.Host, Challenge: webauthn.NewChallenge(keys[0], purpose, [webauthn.RandomBytes]byte(random[:]), h.Node.Now())}, nil
}

// verifyChallenge checks that the challenge in a browser's client data was issued by this cluster for purpose. It
// returns the challenge and its issue time.
func (h *SessionHandler) verifyChallenge(clientData []byte, purpose string) (challenge []byte, issued mail.Time, err error) {
	keys, err := h.challengeKeys()
	if err != nil {
		return nil, 0, err
	}
	challenge = webauthn.ChallengeOf(clientData)
	issued, err = webauthn.VerifyChallenge(keys, purpose, challenge, h.Node.Now())
	return challenge, issued, err
}

func (h *SessionHandler) beginPasskeyLogin(context.Context, *struct{}) (*endpoint.Response[wire.PasskeyChallenge], error) {
	challenge, err := h.newChallenge(loginPurpose)
	return endpoint.Respond(challenge), err
}

// authenticatePasskey verifies a WebAuthn assertion and fills in start for the passkey's owner.
func (h *SessionHandler) authenticatePasskey(start *users.StartSession, a *wire.PasskeyAssertion) error {
	rp, err := h.relyingParty()
	if err != nil {
		return err
	}
	challenge, issued, err := h.verifyChallenge(a.ClientData, loginPurpose)
	if err != nil {
		return err
	}
	p, err := h.Store.Users().Passkey(users.PasskeyDigest(a.ID))
	if err != nil {
		return err
	}
	if p == nil || subtle.ConstantTimeCompare(a.User, userHandle(p.Principal, p.OwnerCreated)) != 1 {
		return mail.Fail(mail.Denied, "this passkey is no longer registered")
	}
	signCount, err := rp.VerifyAssertion(webauthn.Assertion{ClientData: a.ClientData, AuthenticatorData: a.Authenticator, Signature: a.Signature}, challenge, p.PublicKey)
	if err != nil {
		return err
	}
	if signCount > 0 && signCount <= p.SignCount { // not an error: synced passkeys do not share a counter
		h.Log.Warn("passkey signature counter did not increase; the passkey may have been cloned, unless it is synced between devices", "who", string(p.Principal), "passkey", p.Name, "from", start.Session.ClientAddr)
	}
	start.Passkey, start.ChallengeTime, start.SignCount = p.Digest, issued, signCount
	start.Session.Principal, start.Session.OwnerCreated, start.Session.Passkey = p.Principal, p.OwnerCreated, p.Digest
	if name := p.Principal.User(); name != "" {
		return h.prepareUserSession(start, name)
	}
	return h.prepareAccountSession(start)
}

func (h *SessionHandler) prepareUserSession(start *users.StartSession, name string) error {
	user, err := h.Store.Users().User(name)
	if err == nil && (user == nil || user.Disabled || user.Created != start.Session.OwnerCreated) {
		err = mail.Failf(mail.Denied, "user %s is no longer allowed to log in", name)
	}
	if err != nil {
		return err
	}
	start.Session.PasswordSetAt, start.Lifetime = user.PasswordSetAt, staffSessionLifetime
	return nil
}

func (h *SessionHandler) prepareAccountSession(start *users.StartSession) error {
	login := start.Session.Principal.Account()
	a, err := h.Node.Directory().Account(login)
	if err == nil && (a == nil || a.Created != start.Session.OwnerCreated) {
		err = mail.Failf(mail.Denied, "account %s no longer exists", login)
	}
	if err == nil {
		err = CheckEnabled(a)
	}
	if err != nil {
		return err
	}
	start.Session.PasswordSetAt, err = h.Node.Credentials().PasswordSetAt(login, a.Created)
	return err
}

// userHandle returns the WebAuthn user handle of a principal. It is a hash because "The user handle MUST NOT
// contain personally identifying information" (Web Authentication, section 14.6.1).
func userHandle(principal users.Principal, ownerCreated mail.Time) []byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "passkeys of %s since %d", principal, ownerCreated))
	return sum[:]
}

// sessionForPasskeys returns the caller's session, or an error if the caller may not have passkeys. A quarantine
// user must prove at each login that they still receive mail at the address. An OpenID Connect user registers
// passkeys with the issuer.
func sessionForPasskeys(ctx context.Context) (*users.Session, error) {
	session, err := callerSession(ctx)
	if err == nil && session.Principal.User() == "" && session.Principal.Account() == "" {
		err = mail.Fail(mail.Invalid, "passkeys are available only to users who log in with a password")
	}
	return session, err
}

func (h *SessionHandler) beginPasskeyRegistration(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.PasskeyCreationOptions], error) {
	session, err := sessionForPasskeys(ctx)
	if err != nil {
		return nil, err
	}
	out := wire.PasskeyCreationOptions{User: userHandle(session.Principal, session.OwnerCreated), Algorithms: webauthn.Algorithms[:], Have: [][]byte{}}
	out.Name = userName(ctx, session)
	if out.PasskeyChallenge, err = h.newChallenge(string(session.Digest[:])); err != nil {
		return nil, err
	}
	for p := range h.passkeysOf(session.Principal, session.OwnerCreated, &err) {
		out.Have = append(out.Have, p.ID)
	}
	return endpoint.Respond(out), endpoint.IgnoreCorrupt(err)
}

// passkeysOf yields a principal's passkeys, omitting those of a former account or user with the same name.
func (h *SessionHandler) passkeysOf(principal users.Principal, ownerCreated mail.Time, errp *error) iter.Seq[users.Passkey] {
	return func(yield func(users.Passkey) bool) {
		for p := range h.Store.Users().Passkeys(principal, errp) {
			if p.OwnerCreated == ownerCreated && !yield(p) {
				return
			}
		}
	}
}

func (h *SessionHandler) registerPasskey(ctx context.Context, in *struct{ Body wire.PutPasskey }) (*struct{}, error) {
	session, err := sessionForPasskeys(ctx)
	if err != nil {
		return nil, err
	}
	b := &in.Body
	name := strings.Join(strings.Fields(b.Name), " ")
	if n := utf8.RuneCountInString(name); n == 0 || n > wire.MaxPasskeyNameLength {
		return nil, mail.InvalidField("name", "the passkey name must be 1 to %d characters long", wire.MaxPasskeyNameLength)
	}
	rp, err := h.relyingParty()
	if err != nil {
		return nil, err
	}
	challenge, _, err := h.verifyChallenge(b.ClientData, string(session.Digest[:]))
	if err != nil {
		return nil, err
	}
	id, err := rp.VerifyRegistration(webauthn.Registration{ClientData: b.ClientData, AuthenticatorData: b.Authenticator, PublicKey: b.Key}, challenge)
	if err != nil {
		return nil, err
	}
	c := users.PutPasskey{Principal: session.Principal, OwnerCreated: session.OwnerCreated, ID: id, PublicKey: b.Key, Name: name, By: string(session.Principal)}
	if protocol, _ := h.Node.CommonProtocol(); protocol >= users.ResetVersion {
		c.PasswordSetAt = &session.PasswordSetAt
	}
	return nil, command.Do(ctx, h.Store, c)
}

func (h *SessionHandler) removeOwnPasskey(ctx context.Context, in *struct {
	ID string `query:"id" required:"true"`
}) (*struct{}, error) {
	session, err := sessionForPasskeys(ctx)
	if err != nil {
		return nil, err
	}
	d, err := parseDigest(in.ID)
	if err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.Store, users.RemovePasskey{Principal: session.Principal, Digest: d, By: string(session.Principal)})
}

func (h *SessionHandler) listOwnPasskeys(ctx context.Context, _ *struct{}) (*huma.StreamResponse, error) {
	session, err := callerSession(ctx)
	if err != nil {
		return nil, err
	}
	return h.streamPasskeys(func(errp *error) iter.Seq[users.Passkey] {
		return h.passkeysOf(session.Principal, session.OwnerCreated, errp)
	}), nil
}

func (h *SessionHandler) listPasskeys(_ context.Context, in *struct {
	Principal string `query:"who" required:"true" doc:"person/NAME for a staff user or partner, or account/LOGIN for a customer"`
}) (*huma.StreamResponse, error) {
	return h.streamPasskeys(func(errp *error) iter.Seq[users.Passkey] {
		return h.Store.Users().Passkeys(users.Principal(in.Principal), errp)
	}), nil
}

func (h *SessionHandler) streamPasskeys(passkeys func(*error) iter.Seq[users.Passkey]) *huma.StreamResponse {
	return endpoint.List(h.Streams, passkeys, 0, func(p users.Passkey) any {
		out := wire.Passkey{ID: hex.EncodeToString(p.Digest[:]), Name: p.Name, Since: p.Created.Std()}
		if p.LastUsed != 0 {
			out.Used = p.LastUsed.Std()
		}
		return out
	})
}

func (h *SessionHandler) removeUserPasskeys(ctx context.Context, in *struct {
	Principal string `query:"who" required:"true" doc:"person/NAME for a staff user or partner, or account/LOGIN for a customer"`
	ID        string `query:"id" doc:"remove only this passkey"`
	Reason    string `query:"reason" maxLength:"200"`
}) (*struct{}, error) {
	c := users.RemovePasskey{Principal: users.Principal(in.Principal), By: endpoint.CallerOf(ctx).Name, Reason: in.Reason}
	if in.ID != "" {
		d, err := parseDigest(in.ID)
		if err != nil {
			return nil, err
		}
		c.Digest = d
	}
	return nil, command.Do(ctx, h.Store, c)
}
