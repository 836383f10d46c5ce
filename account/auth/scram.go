package auth

import (
	"encoding/base64"
	"strings"
	"time"

	"github.com/xdg-go/scram"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// scramExchange implements SCRAM-SHA-256 (RFC 5802, RFC 7677). The server never receives the password, so results
// are not cached and every failure counts as a new guess.
type scramExchange struct {
	attempt
	conv *scram.ServerConversation

	id            identity
	err           error // from the lookup or the wrong-password limit
	challenged    bool  // the challenge was sent, so the next response has the proof
	tooExpensive  bool  // see Exchange.TooExpensive
	authenticated bool
}

func newScram(a attempt) (Exchange, error) {
	x := &scramExchange{attempt: a}
	server, err := scram.SHA256.NewServer(x.lookupCredentials)
	if err != nil {
		return nil, unavailable(err)
	}
	server.WithNonceGenerator(func() string { return base64.StdEncoding.EncodeToString(a.auth.randomBytes(18)) })
	x.conv = server.NewConversation()
	return x, nil
}

// lookupCredentials returns the SCRAM keys for a username. A name without keys gets fake ones, so that the exchange
// fails at the end as it does for a wrong password.
func (x *scramExchange) lookupCredentials(name string) (scram.StoredCredentials, error) {
	if x.id, x.err = x.auth.lookup(name); x.err == nil {
		x.err = x.auth.limiter.check(x.auth.settings.Load(), &x.id, x.from)
	}
	if x.err != nil {
		return scram.StoredCredentials{}, x.err
	}
	k, ok := x.id.hash.ScramKeys()
	if !ok || x.id.account == nil {
		k = pwhash.FakeScramKeys(x.id.canonicalName(), x.auth.cache.hmacKey)
	}
	x.tooExpensive = k.Iters > pwhash.MaxPortableRounds
	return k, nil
}

// canonicalName returns a name that all spellings of a username share, whether or not the account exists. Real keys
// are the same for all spellings, so fake keys must be too.
func (id *identity) canonicalName() string {
	if id.Login != "" {
		return id.Client.String()
	}
	name, _, _ := strings.CutLast(id.username[strings.LastIndexByte(id.username, '\\')+1:], "@")
	return name
}

func (x *scramExchange) TooExpensive() bool { return x.tooExpensive }

func (x *scramExchange) Next(response []byte) (challenge []byte, done bool, err error) {
	switch {
	case response == nil:
		return nil, false, nil
	case x.authenticated: // the client's empty response to the server signature
		return nil, true, nil
	}
	start := time.Now()
	reply, err := x.step(string(response))
	switch {
	case x.err != nil:
		return nil, false, x.auth.countResult(x.err)
	case err != nil && x.conv.Username() == "":
		return nil, false, mail.Fail(mail.Invalid, "malformed SCRAM-SHA-256 message (RFC 7677)")
	case err != nil:
		return nil, false, x.reject(start)
	case !x.conv.Valid():
		return []byte(reply), false, nil
	}
	x.grant = x.auth.newGrant(&x.id, "")
	x.auth.limiter.recordSuccess(&x.id, x.from)
	if err := x.id.checkEnabled(); err != nil {
		return nil, false, x.auth.countResult(err)
	}
	if err := x.checkAuthzID(x.conv.AuthzID()); err != nil {
		return nil, false, x.auth.countResult(err)
	}
	x.authenticated = true
	return []byte(reply), false, x.auth.countResult(nil)
}

// step processes one response. The proof is checked under the wrong-password limit, because a client
// can collect many challenges before it answers any.
func (x *scramExchange) step(response string) (reply string, err error) {
	if !x.challenged {
		x.challenged = true
		return x.conv.Step(response)
	}
	if strings.Contains(response, ",p=") { // Postfix sends QUIT instead of a proof
		x.tooExpensive = false
	}
	cfg := x.auth.settings.Load()
	x.err = x.auth.withRateLimit(x.ctx, cfg, &x.id, x.from, func() error {
		if reply, err = x.conv.Step(response); err != nil {
			x.auth.limiter.recordFailure(cfg, &x.id, x.from)
		}
		return nil
	})
	return reply, err
}

func (x *scramExchange) reject(start time.Time) error {
	if err := host.Sleep(x.ctx, failureDelay-time.Since(start)); err != nil {
		return unavailable(err)
	}
	return x.auth.countResult(x.id.deniedError())
}
