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
	const tag = "passkeys"
	endpoint.Register(a, endpoint.Operation("POST", "/sessions/passkeys", tag, "ask-passkey", "Get a WebAuthn challenge for logging in with a passkey", endpoint.ScopeOpen), h.askPasskey)
	endpoint.Register(a, endpoint.ForEverybody(endpoint.Operation("GET", "/me/passkeys", tag, "own-passkeys", "List your passkeys, as JSON lines of Passkey", endpoint.ScopeOpen)), h.ownPasskeys)
	endpoint.Register(a, endpoint.ForEverybody(endpoint.Operation("POST", "/me/passkeys", tag, "new-passkey", "Get a WebAuthn challenge for registering a passkey", endpoint.ScopeOpen)), h.newPasskey)
	endpoint.Register(a, endpoint.RecentOnly(endpoint.ForEverybody(endpoint.Operation("PUT", "/me/passkeys", tag, "put-passkey", "Register a passkey with the browser's response to the challenge", endpoint.ScopeOpen))), h.putPasskey)
	endpoint.Register(a, endpoint.RecentOnly(endpoint.ForEverybody(endpoint.Operation("DELETE", "/me/passkeys", tag, "remove-passkey", "Remove one of your passkeys", endpoint.ScopeOpen))), h.removePasskey)
	endpoint.Register(a, endpoint.Operation("GET", "/passkeys", tag, "list-passkeys", "List a user's passkeys, as JSON lines of Passkey", endpoint.ScopeRead), h.listPasskeys)
	endpoint.Register(a, endpoint.RecentOnly(endpoint.Operation("DELETE", "/passkeys", tag, "drop-passkeys", "Remove one or all of a user's passkeys", endpoint.ScopeAdmin)), h.dropPasskeys)
}

// site is where passkeys are good.
func (h *SessionHandler) site() (webauthn.RelyingParty, error) {
	origin, host := wire.PasskeySite(h.PagesURL())
	if host == "" {
		return webauthn.RelyingParty{}, mail.Fail(mail.Conflict, "passkeys are unavailable: portal.url must be https://HOST, with a hostname rather than an IP address")
	}
	return webauthn.RelyingParty{Origin: origin, Host: host}, nil
}

// toEnter is what a question is about that leads to a log-in. One for a new passkey is about the session in
// which it was asked.
const toEnter = "enter"

// questionKeys are the secrets of the cluster. The one before the newest may have asked just before.
func (h *SessionHandler) questionKeys() (out [][]byte, err error) {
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

func (h *SessionHandler) question(about string) (q wire.PasskeyQuestion, err error) {
	site, err := h.site()
	if err != nil {
		return q, err
	}
	keys, err := h.questionKeys()
	if err != nil {
		return q, err
	}
	random := sha256.Sum256([]byte(h.SignIn.GenerateSecret()))
	return wire.PasskeyQuestion{Host: site.Host, Challenge: webauthn.NewChallenge(keys[0], about, [webauthn.RandomBytes]byte(random[:]), h.Node.Now())}, nil
}

// asked is when a question of ours was asked that a browser says it has answered.
func (h *SessionHandler) asked(clientData []byte, about string) (question []byte, at mail.Time, err error) {
	keys, err := h.questionKeys()
	if err != nil {
		return nil, 0, err
	}
	question = webauthn.ChallengeOf(clientData)
	at, err = webauthn.VerifyChallenge(keys, about, question, h.Node.Now())
	return question, at, err
}

func (h *SessionHandler) askPasskey(context.Context, *struct{}) (*endpoint.Response[wire.PasskeyQuestion], error) {
	q, err := h.question(toEnter)
	return &endpoint.Response[wire.PasskeyQuestion]{Body: q}, err
}

// byPasskey finds who it is by the answer of a passkey.
func (h *SessionHandler) byPasskey(e *users.StartSession, a *wire.PasskeyAnswer) error {
	site, err := h.site()
	if err != nil {
		return err
	}
	question, at, err := h.asked(a.ClientData, toEnter)
	if err != nil {
		return err
	}
	p, err := h.People.Users().Passkey(users.PasskeyDigest(a.ID))
	if err != nil {
		return err
	}
	if p == nil || subtle.ConstantTimeCompare(a.User, userOf(p.Principal, p.OwnerCreated)) != 1 {
		return mail.Fail(mail.Denied, "this passkey is no longer registered")
	}
	count, err := site.VerifyAssertion(webauthn.Assertion{ClientData: a.ClientData, AuthenticatorData: a.Authenticator, Signature: a.Signature}, question, p.PublicKey)
	if err != nil {
		return err
	}
	if count > 0 && count <= p.SignCount { // those that are kept in several places do not count together
		h.Log.Warn("passkey signature counter did not increase; the passkey may have been cloned, unless it is synced between devices", "who", string(p.Principal), "passkey", p.Name, "from", e.Session.ClientAddr)
	}
	e.Passkey, e.ChallengeTime, e.SignCount = p.Digest, at, count
	e.Session.Principal, e.Session.OwnerCreated, e.Session.Passkey = p.Principal, p.OwnerCreated, p.Digest
	if name := p.Principal.User(); name != "" {
		return h.enterPerson(e, name)
	}
	return h.enterAccount(e)
}

func (h *SessionHandler) enterPerson(e *users.StartSession, name string) error {
	p, err := h.People.Users().User(name)
	if err == nil && (p == nil || p.Disabled || p.Created != e.Session.OwnerCreated) {
		err = mail.Fail(mail.Denied, fmt.Sprintf("user %s is no longer allowed to log in", name))
	}
	if err != nil {
		return err
	}
	e.Session.PasswordSetAt, e.Lifetime = p.PasswordSetAt, staffLife
	return nil
}

func (h *SessionHandler) enterAccount(e *users.StartSession) error {
	login := e.Session.Principal.Account()
	a, err := h.Node.Directory().Account(login)
	if err == nil && (a == nil || a.Created != e.Session.OwnerCreated) {
		err = mail.Fail(mail.Denied, fmt.Sprintf("account %s no longer exists", login))
	}
	if err == nil {
		err = NotClosed(a)
	}
	if err != nil {
		return err
	}
	e.Session.PasswordSetAt, err = PassOf(h.Node.Secrets(), login, a.Created)
	return err
}

// userOf is what passkeys call somebody: "The user handle MUST NOT contain personally identifying information"
// (Web Authentication, section 14.6.1).
func userOf(who users.Principal, of mail.Time) []byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "passkeys of %s since %d", who, of))
	return sum[:]
}

// ownKeys is the session of somebody who may have passkeys. Whoever reads an address shows each time that he
// still does, and for whom another server vouches has them there.
func ownKeys(ctx context.Context) (*users.Session, error) {
	one, err := own(ctx)
	if err == nil && one.Principal.User() == "" && one.Principal.Account() == "" {
		err = mail.Fail(mail.Invalid, "passkeys are available only to users who log in with a password")
	}
	return one, err
}

func (h *SessionHandler) newPasskey(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.NewPasskeyQuestion], error) {
	one, err := ownKeys(ctx)
	if err != nil {
		return nil, err
	}
	out := wire.NewPasskeyQuestion{User: userOf(one.Principal, one.OwnerCreated), Algorithms: webauthn.Algorithms[:], Have: [][]byte{}}
	_, out.Name, _ = strings.Cut(string(one.Principal), "/")
	if out.PasskeyQuestion, err = h.question(string(one.Digest[:])); err != nil {
		return nil, err
	}
	for p := range h.passkeysOf(one.Principal, one.OwnerCreated, &err) {
		out.Have = append(out.Have, p.ID)
	}
	return &endpoint.Response[wire.NewPasskeyQuestion]{Body: out}, endpoint.Passable(err)
}

// passkeysOf leaves out what an older account of that name had.
func (h *SessionHandler) passkeysOf(who users.Principal, of mail.Time, errp *error) iter.Seq[users.Passkey] {
	return func(yield func(users.Passkey) bool) {
		for p := range h.People.Users().Passkeys(who, errp) {
			if p.OwnerCreated == of && !yield(p) {
				return
			}
		}
	}
}

func (h *SessionHandler) putPasskey(ctx context.Context, in *struct{ Body wire.PutPasskey }) (*struct{}, error) {
	one, err := ownKeys(ctx)
	if err != nil {
		return nil, err
	}
	b := &in.Body
	name := strings.Join(strings.Fields(b.Name), " ")
	if n := utf8.RuneCountInString(name); n == 0 || n > wire.MostPasskeyName {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("name: the passkey name must be 1 to %d characters long", wire.MostPasskeyName))
	}
	site, err := h.site()
	if err != nil {
		return nil, err
	}
	question, _, err := h.asked(b.ClientData, string(one.Digest[:]))
	if err != nil {
		return nil, err
	}
	id, err := site.VerifyRegistration(webauthn.Registration{ClientData: b.ClientData, AuthenticatorData: b.Authenticator, PublicKey: b.Key}, question)
	if err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.People, users.PutPasskey{Principal: one.Principal, OwnerCreated: one.OwnerCreated, ID: id, PublicKey: b.Key, Name: name, By: string(one.Principal)})
}

func (h *SessionHandler) removePasskey(ctx context.Context, in *struct {
	ID string `query:"id" required:"true"`
}) (*struct{}, error) {
	one, err := ownKeys(ctx)
	if err != nil {
		return nil, err
	}
	d, err := digestOf(in.ID)
	if err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.People, users.RemovePasskey{Principal: one.Principal, Digest: d, By: string(one.Principal)})
}

func (h *SessionHandler) ownPasskeys(ctx context.Context, _ *struct{}) (*huma.StreamResponse, error) {
	one, err := own(ctx)
	if err != nil {
		return nil, err
	}
	return h.listOf(func(errp *error) iter.Seq[users.Passkey] { return h.passkeysOf(one.Principal, one.OwnerCreated, errp) }), nil
}

func (h *SessionHandler) listPasskeys(_ context.Context, in *struct {
	Who string `query:"who" required:"true" doc:"person/NAME for a staff user or partner, or account/LOGIN for a customer"`
}) (*huma.StreamResponse, error) {
	return h.listOf(func(errp *error) iter.Seq[users.Passkey] {
		return h.People.Users().Passkeys(users.Principal(in.Who), errp)
	}), nil
}

func (h *SessionHandler) listOf(all func(*error) iter.Seq[users.Passkey]) *huma.StreamResponse {
	return endpoint.List(h.Streams, all, 0, func(p users.Passkey) any {
		out := wire.Passkey{ID: hex.EncodeToString(p.Digest[:]), Name: p.Name, Since: p.Created.Std()}
		if p.LastUsed != 0 {
			out.Used = p.LastUsed.Std()
		}
		return out
	})
}

func (h *SessionHandler) dropPasskeys(ctx context.Context, in *struct {
	Who    string `query:"who" required:"true" doc:"person/NAME for a staff user or partner, or account/LOGIN for a customer"`
	ID     string `query:"id" doc:"remove only this passkey"`
	Reason string `query:"reason" maxLength:"200"`
}) (*struct{}, error) {
	c := users.RemovePasskey{Principal: users.Principal(in.Who), By: endpoint.CallerOf(ctx).Name, Reason: in.Reason}
	if in.ID != "" {
		d, err := digestOf(in.ID)
		if err != nil {
			return nil, err
		}
		c.Digest = d
	}
	return nil, command.Do(ctx, h.People, c)
}
