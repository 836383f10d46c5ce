package api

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
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (s *Server) registerPasskeys(a huma.API) {
	const tag = "passkeys"
	register(a, call("POST", "/sessions/passkeys", tag, "ask-passkey", "Get a WebAuthn challenge for logging in with a passkey", ScopeOpen), s.askPasskey)
	register(a, forEverybody(call("GET", "/me/passkeys", tag, "own-passkeys", "List your passkeys, as JSON lines of Passkey", ScopeOpen)), s.ownPasskeys)
	register(a, forEverybody(call("POST", "/me/passkeys", tag, "new-passkey", "Get a WebAuthn challenge for registering a passkey", ScopeOpen)), s.newPasskey)
	register(a, recentOnly(forEverybody(call("PUT", "/me/passkeys", tag, "put-passkey", "Register a passkey with the browser's response to the challenge", ScopeOpen))), s.putPasskey)
	register(a, recentOnly(forEverybody(call("DELETE", "/me/passkeys", tag, "remove-passkey", "Remove one of your passkeys", ScopeOpen))), s.removePasskey)
	register(a, call("GET", "/passkeys", tag, "list-passkeys", "List a user's passkeys, as JSON lines of Passkey", ScopeRead), s.listPasskeys)
	register(a, recentOnly(call("DELETE", "/passkeys", tag, "drop-passkeys", "Remove one or all of a user's passkeys", ScopeAdmin)), s.dropPasskeys)
}

// site is where passkeys are good.
func (s *Server) site() (webauthn.Site, error) {
	origin, host := wire.PasskeySite(s.deps.PagesURL())
	if host == "" {
		return webauthn.Site{}, mail.Fail(mail.Conflict, "passkeys are unavailable: portal.url must be https://HOST, with a hostname rather than an IP address")
	}
	return webauthn.Site{Origin: origin, Host: host}, nil
}

// toEnter is what a question is about that leads to a log-in. One for a new passkey is about the session in
// which it was asked.
const toEnter = "enter"

// questionKeys are the secrets of the cluster. The one before the newest may have asked just before.
func (s *Server) questionKeys() (out [][]byte, err error) {
	all, err := s.deps.Node.Policy().Keys()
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

func (s *Server) question(about string) (q wire.PasskeyQuestion, err error) {
	site, err := s.site()
	if err != nil {
		return q, err
	}
	keys, err := s.questionKeys()
	if err != nil {
		return q, err
	}
	random := sha256.Sum256([]byte(s.deps.SignIn.Secret()))
	return wire.PasskeyQuestion{Host: site.Host, Challenge: webauthn.Ask(keys[0], about, [webauthn.RandomBytes]byte(random[:]), s.deps.Node.Now())}, nil
}

// asked is when a question of ours was asked that a browser says it has answered.
func (s *Server) asked(clientData []byte, about string) (question []byte, at mail.Time, err error) {
	keys, err := s.questionKeys()
	if err != nil {
		return nil, 0, err
	}
	question = webauthn.Question(clientData)
	at, err = webauthn.Asked(keys, about, question, s.deps.Node.Now())
	return question, at, err
}

func (s *Server) askPasskey(context.Context, *struct{}) (*body[wire.PasskeyQuestion], error) {
	q, err := s.question(toEnter)
	return &body[wire.PasskeyQuestion]{q}, err
}

// byPasskey finds who it is by the answer of a passkey.
func (s *Server) byPasskey(e *users.Enter, a *wire.PasskeyAnswer) error {
	site, err := s.site()
	if err != nil {
		return err
	}
	question, at, err := s.asked(a.ClientData, toEnter)
	if err != nil {
		return err
	}
	p, err := s.deps.People.People().Passkey(users.PasskeyOf(a.ID))
	if err != nil {
		return err
	}
	if p == nil || subtle.ConstantTimeCompare(a.User, userOf(p.Who, p.Of)) != 1 {
		return mail.Fail(mail.Denied, "this passkey is no longer registered")
	}
	count, err := site.Check(webauthn.Proof{ClientData: a.ClientData, Authenticator: a.Authenticator, Signature: a.Signature}, question, p.Key)
	if err != nil {
		return err
	}
	if count > 0 && count <= p.Count { // those that are kept in several places do not count together
		s.log.Warn("passkey signature counter did not increase; the passkey may have been cloned, unless it is synced between devices", "who", string(p.Who), "passkey", p.Name, "from", e.Session.From)
	}
	e.Passkey, e.Asked, e.Count = p.Digest, at, count
	e.Session.Who, e.Session.Of, e.Session.Passkey = p.Who, p.Of, p.Digest
	if name := p.Who.Person(); name != "" {
		return s.enterPerson(e, name)
	}
	return s.enterAccount(e)
}

func (s *Server) enterPerson(e *users.Enter, name string) error {
	p, err := s.deps.People.People().Person(name)
	if err == nil && (p == nil || p.Closed || p.Made != e.Session.Of) {
		err = mail.Fail(mail.Denied, fmt.Sprintf("user %s is no longer allowed to log in", name))
	}
	if err != nil {
		return err
	}
	e.Session.Pass, e.Life = p.Set, staffLife
	return nil
}

func (s *Server) enterAccount(e *users.Enter) error {
	login := e.Session.Who.Account()
	a, err := s.deps.Node.Directory().Account(login)
	if err == nil && (a == nil || a.Created != e.Session.Of) {
		err = mail.Fail(mail.Denied, fmt.Sprintf("account %s no longer exists", login))
	}
	if err == nil {
		err = notClosed(a)
	}
	if err != nil {
		return err
	}
	e.Session.Pass, err = s.passOf(login, a.Created)
	return err
}

// userOf is what passkeys call somebody: "The user handle MUST NOT contain personally identifying information"
// (Web Authentication, section 14.6.1).
func userOf(who users.Who, of mail.Time) []byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "passkeys of %s since %d", who, of))
	return sum[:]
}

// ownKeys is the session of somebody who may have passkeys. Whoever reads an address shows each time that he
// still does, and for whom another server vouches has them there.
func ownKeys(ctx context.Context) (*users.Session, error) {
	one, err := own(ctx)
	if err == nil && one.Who.Person() == "" && one.Who.Account() == "" {
		err = mail.Fail(mail.Invalid, "passkeys are available only to users who log in with a password")
	}
	return one, err
}

func (s *Server) newPasskey(ctx context.Context, _ *struct{}) (*body[wire.NewPasskeyQuestion], error) {
	one, err := ownKeys(ctx)
	if err != nil {
		return nil, err
	}
	out := wire.NewPasskeyQuestion{User: userOf(one.Who, one.Of), Algorithms: webauthn.Algorithms[:], Have: [][]byte{}}
	_, out.Name, _ = strings.Cut(string(one.Who), "/")
	if out.PasskeyQuestion, err = s.question(string(one.Digest[:])); err != nil {
		return nil, err
	}
	for p := range s.passkeysOf(one.Who, one.Of, &err) {
		out.Have = append(out.Have, p.ID)
	}
	return &body[wire.NewPasskeyQuestion]{out}, passable(err)
}

// passkeysOf leaves out what an older account of that name had.
func (s *Server) passkeysOf(who users.Who, of mail.Time, errp *error) iter.Seq[users.Passkey] {
	return func(yield func(users.Passkey) bool) {
		for p := range s.deps.People.People().Passkeys(who, errp) {
			if p.Of == of && !yield(p) {
				return
			}
		}
	}
}

func (s *Server) putPasskey(ctx context.Context, in *struct{ Body wire.PutPasskey }) (*struct{}, error) {
	one, err := ownKeys(ctx)
	if err != nil {
		return nil, err
	}
	b := &in.Body
	name := strings.Join(strings.Fields(b.Name), " ")
	if n := utf8.RuneCountInString(name); n == 0 || n > wire.MostPasskeyName {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("name: the passkey name must be 1 to %d characters long", wire.MostPasskeyName))
	}
	site, err := s.site()
	if err != nil {
		return nil, err
	}
	question, _, err := s.asked(b.ClientData, string(one.Digest[:]))
	if err != nil {
		return nil, err
	}
	id, err := site.Begin(webauthn.New{ClientData: b.ClientData, Authenticator: b.Authenticator, Key: b.Key}, question)
	if err != nil {
		return nil, err
	}
	return nil, s.deps.People.PutPasskey(ctx, users.PutPasskey{Who: one.Who, Of: one.Of, ID: id, Key: b.Key, Name: name, By: string(one.Who)})
}

func (s *Server) removePasskey(ctx context.Context, in *struct {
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
	return nil, s.deps.People.RemovePasskey(ctx, users.RemovePasskey{Who: one.Who, Digest: d, By: string(one.Who)})
}

func (s *Server) ownPasskeys(ctx context.Context, _ *struct{}) (*huma.StreamResponse, error) {
	one, err := own(ctx)
	if err != nil {
		return nil, err
	}
	return s.listOf(func(errp *error) iter.Seq[users.Passkey] { return s.passkeysOf(one.Who, one.Of, errp) }), nil
}

func (s *Server) listPasskeys(_ context.Context, in *struct {
	Who string `query:"who" required:"true" doc:"person/NAME for a staff user or partner, or account/LOGIN for a customer"`
}) (*huma.StreamResponse, error) {
	return s.listOf(func(errp *error) iter.Seq[users.Passkey] {
		return s.deps.People.People().Passkeys(users.Who(in.Who), errp)
	}), nil
}

func (s *Server) listOf(all func(*error) iter.Seq[users.Passkey]) *huma.StreamResponse {
	return list(s, all, 0, func(p users.Passkey) any {
		out := wire.Passkey{ID: hex.EncodeToString(p.Digest[:]), Name: p.Name, Since: p.Since.Std()}
		if p.Used != 0 {
			out.Used = p.Used.Std()
		}
		return out
	})
}

func (s *Server) dropPasskeys(ctx context.Context, in *struct {
	Who    string `query:"who" required:"true" doc:"person/NAME for a staff user or partner, or account/LOGIN for a customer"`
	ID     string `query:"id" doc:"remove only this passkey"`
	Reason string `query:"reason" maxLength:"200"`
}) (*struct{}, error) {
	c := users.RemovePasskey{Who: users.Who(in.Who), By: callerOf(ctx).Name, Reason: in.Reason}
	if in.ID != "" {
		d, err := digestOf(in.ID)
		if err != nil {
			return nil, err
		}
		c.Digest = d
	}
	return nil, s.deps.People.RemovePasskey(ctx, c)
}
