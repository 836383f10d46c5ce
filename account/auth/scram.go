package auth

import (
	"encoding/base64"
	"time"

	"github.com/xdg-go/scram"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// scramming is SCRAM-SHA-256 (RFC 5802, RFC 7677). The password never comes here, so nothing of it
// is remembered, and each wrong one counts as a guess.
type scramming struct {
	attempt
	talk *scram.ServerConversation

	client client
	failed error // of the look-up, or of the wrong-password limit
	asked  bool  // the challenge was sent, so the next response has the proof
	signed bool
}

func newScram(a attempt) (Exchange, error) {
	x := &scramming{attempt: a}
	server, err := scram.SHA256.NewServer(x.keys)
	if err != nil {
		return nil, unavailable(err)
	}
	server.WithNonceGenerator(func() string { return base64.StdEncoding.EncodeToString(a.desk.draw(18)) })
	x.talk = server.NewConversation()
	return x, nil
}

// keys gives those of a name. One that has none gets some, and fails at the end as a wrong password
// does.
func (x *scramming) keys(name string) (scram.StoredCredentials, error) {
	if x.client, x.failed = x.desk.find(name); x.failed == nil {
		x.failed = x.desk.guesses.may(x.desk.set.Load(), &x.client, x.from)
	}
	if x.failed != nil {
		return scram.StoredCredentials{}, x.failed
	}
	if k, ok := x.client.hash.Scram(); ok && x.client.account != nil {
		return k, nil
	}
	return pwhash.MadeUp(x.client.typed, x.desk.memory.key), nil
}

func (x *scramming) Next(response []byte) (challenge []byte, done bool, err error) {
	switch {
	case response == nil:
		return nil, false, nil
	case x.signed: // the client has seen our signature, and answers with nothing
		return nil, true, nil
	}
	began := time.Now()
	said, err := x.step(string(response))
	switch {
	case x.failed != nil:
		return nil, false, x.desk.count(x.failed)
	case err != nil && x.talk.Username() == "":
		return nil, false, mail.Fail(mail.Invalid, "malformed SCRAM-SHA-256 message (RFC 7677)")
	case err != nil:
		return nil, false, x.wrong(began)
	case !x.talk.Valid():
		return []byte(said), false, nil
	}
	x.grant = x.desk.grant(&x.client, "")
	x.desk.guesses.right(&x.client, x.from)
	if err := x.client.open(); err != nil {
		return nil, false, x.desk.count(err)
	}
	if err := x.actsAs(x.talk.AuthzID()); err != nil {
		return nil, false, x.desk.count(err)
	}
	x.signed = true
	return []byte(said), false, x.desk.count(nil)
}

// step processes one response. The proof is checked under the wrong-password limit, because a client
// can collect many challenges before it answers any.
func (x *scramming) step(response string) (said string, err error) {
	if !x.asked {
		x.asked = true
		return x.talk.Step(response)
	}
	set := x.desk.set.Load()
	x.failed = x.desk.limited(x.ctx, set, &x.client, x.from, func() error {
		if said, err = x.talk.Step(response); err != nil {
			x.desk.guesses.wrong(set, &x.client, x.from)
		}
		return nil
	})
	return said, err
}

func (x *scramming) wrong(began time.Time) error {
	if err := host.Sleep(x.ctx, pause-time.Since(began)); err != nil {
		return unavailable(err)
	}
	return x.desk.count(x.client.denied())
}
