package smtpd

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/mail"
)

// fakeGrants returns err for every grant, and lets a test trigger the watch.
type fakeGrants struct {
	mu      sync.Mutex
	err     error
	revoked func(error)
}

func (f *fakeGrants) Validate(context.Context, credentials.Grant) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

func (f *fakeGrants) Watch(_ context.Context, _ credentials.Grant, revoked func(error)) func() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.revoked = revoked
	return func() {}
}

func (f *fakeGrants) fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
}

func (f *fakeGrants) notify() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.revoked(f.err)
}

func loggedInWithGrants(t *testing.T) (*world, *client, *fakeGrants) {
	w, grants := withDesk(t, clerk{clear: true}), &fakeGrants{}
	w.srv.mu.Lock() // sessions start after register has taken it
	w.srv.deps.Grants = grants
	w.srv.mu.Unlock()
	c := w.dialAt(1).hello()
	t.Cleanup(func() { c.Close() })
	c.say("AUTH WORD "+b64("right"), "235")
	return w, c, grants
}

func TestARevokedLoginGets421AndStoresNothing(t *testing.T) {
	const want, to = "421 4.7.0 your login is no longer valid", "b@world.example"
	for name, story := range map[string]func(c *client, revoke, notify func()){
		"at MAIL": func(c *client, revoke, _ func()) { revoke(); c.say("MAIL FROM:<a@customer.example>", want) },
		"at RCPT": func(c *client, revoke, _ func()) {
			c.envelope(to)
			revoke()
			c.say("RCPT TO:<"+to+">", want)
		},
		"at ETRN":    func(c *client, revoke, _ func()) { revoke(); c.say("ETRN customer.example", want) },
		"while idle": func(c *client, revoke, notify func()) { revoke(); notify(); c.want(want) },
		"during DATA": func(c *client, revoke, notify func()) {
			c.envelope(to)
			c.say("DATA", "354")
			c.send("Subject: x\r\n\r\n")
			revoke()
			notify()
			c.Write([]byte("text\r\n.\r\n")) // fails if the server has already closed the connection
			c.want(want)
		},
		"at BDAT": func(c *client, revoke, _ func()) {
			c.envelope(to)
			revoke()
			c.sendWhole("Subject: x\r\n\r\ntext\r\n")
			c.want(want)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, c, grants := loggedInWithGrants(t)
			story(c, func() { grants.fail(mail.Fail(mail.Denied, "the password has changed")) }, grants.notify)
			if rest := c.reply(); rest != "" || len(w.stored()) != 0 {
				t.Errorf("then came %q, and %d messages are stored", rest, len(w.stored()))
			}
		})
	}
}

func TestALoginThatCannotBeVerifiedIsDeferredAndKept(t *testing.T) {
	_, c, grants := loggedInWithGrants(t)
	grants.fail(mail.Fail(mail.Unavailable, "input/output error"))
	c.say("MAIL FROM:<a@customer.example>", "451 4.3.0")
	grants.fail(nil)
	c.say("MAIL FROM:<a@customer.example>", "250")
}

func TestRevocationEndsODMR(t *testing.T) {
	for _, turned := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w, odmr, _ := odmrWorld(t)
			grants := &fakeGrants{}
			w.srv.deps.Grants = grants
			c := odmr.dial(t, "198.51.100.7").hello()
			c.cram("jansen", "tanstaaftanstaaf", "235")
			if turned {
				c.say("ATRN", "250")
			}
			if grants.fail(mail.Fail(mail.Denied, "the secret has changed")); turned {
				synctest.Wait()
				grants.notify()
			} else {
				c.say("ATRN", "421 4.7.0")
			}
			if rest := c.reply(); rest != "" {
				t.Errorf("then came %q", rest)
			}
			w.nothingLeft()
		})
	}
}
