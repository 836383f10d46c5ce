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

func loggedInWithGrants(t *testing.T) (*fixture, *client, *fakeGrants) {
	f, grants := withAuth(t, fakeAuthenticator{allowPlaintext: true}), &fakeGrants{}
	f.srv.mu.Lock() // synchronizes with new sessions, which lock it in register
	f.srv.deps.Grants = grants
	f.srv.mu.Unlock()
	c := f.dialAt(1).hello()
	t.Cleanup(func() { c.Close() })
	c.cmd("AUTH WORD "+b64("right"), "235")
	return f, c, grants
}

func TestARevokedLoginGets421AndStoresNothing(t *testing.T) {
	const want, to = "421 4.7.0 your login is no longer valid", "b@world.example"
	for name, test := range map[string]func(c *client, revoke, notify func()){
		"at MAIL": func(c *client, revoke, _ func()) { revoke(); c.cmd("MAIL FROM:<a@customer.example>", want) },
		"at RCPT": func(c *client, revoke, _ func()) {
			c.envelope(to)
			revoke()
			c.cmd("RCPT TO:<"+to+">", want)
		},
		"at ETRN":    func(c *client, revoke, _ func()) { revoke(); c.cmd("ETRN customer.example", want) },
		"while idle": func(c *client, revoke, notify func()) { revoke(); notify(); c.want(want) },
		"during DATA": func(c *client, revoke, notify func()) {
			c.envelope(to)
			c.cmd("DATA", "354")
			c.send("Subject: x\r\n\r\n")
			revoke()
			notify()
			c.Write([]byte("text\r\n.\r\n")) // fails if the server has already closed the connection
			c.want(want)
		},
		"at BDAT": func(c *client, revoke, _ func()) {
			c.envelope(to)
			revoke()
			c.sendBDAT("Subject: x\r\n\r\ntext\r\n")
			c.want(want)
		},
	} {
		t.Run(name, func(t *testing.T) {
			f, c, grants := loggedInWithGrants(t)
			test(c, func() { grants.fail(mail.Fail(mail.Denied, "the password has changed")) }, grants.notify)
			if rest := c.reply(); rest != "" || len(f.stored()) != 0 {
				t.Errorf("then came %q, and %d messages are stored", rest, len(f.stored()))
			}
		})
	}
}

func TestALoginThatCannotBeVerifiedIsDeferredAndKept(t *testing.T) {
	_, c, grants := loggedInWithGrants(t)
	grants.fail(mail.Fail(mail.Unavailable, "input/output error"))
	c.cmd("MAIL FROM:<a@customer.example>", "451 4.3.0")
	grants.fail(nil)
	c.cmd("MAIL FROM:<a@customer.example>", "250")
}

func TestRevocationEndsODMR(t *testing.T) {
	for _, reversed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f, odmr, _ := newODMRFixture(t)
			grants := &fakeGrants{}
			f.srv.deps.Grants = grants
			c := odmr.dial(t, "198.51.100.7").hello()
			c.cram("jansen", "tanstaaftanstaaf", "235")
			if reversed {
				c.cmd("ATRN", "250")
			}
			if grants.fail(mail.Fail(mail.Denied, "the secret has changed")); reversed {
				synctest.Wait()
				grants.notify()
			} else {
				c.cmd("ATRN", "421 4.7.0")
			}
			if rest := c.reply(); rest != "" {
				t.Errorf("then came %q", rest)
			}
			f.wantClean()
		})
	}
}
