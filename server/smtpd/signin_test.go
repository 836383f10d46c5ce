package smtpd

import (
	"context"
	"encoding/base64"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// clerk signs in who says the right word, and has other answers for other words.
type clerk struct{ clear bool } // also without TLS

func (c clerk) Mechanisms(secure bool) []string {
	if secure || c.clear {
		return []string{"WORD"}
	}
	return nil
}

func (c clerk) Begin(context.Context, string, netip.Addr) (Exchange, error) { return &word{}, nil }

type word struct{ who relay.Client }

func (w *word) Client() relay.Client { return w.who }

func (w *word) Grant() credentials.Grant { return credentials.Grant{Client: w.who} }

func (w *word) Next(response []byte) ([]byte, bool, error) {
	switch string(response) {
	case "":
		return []byte("which?"), false, nil
	case "right":
		w.who = relay.Client{Login: "jansen"}
		return nil, true, nil
	case "busy":
		return nil, false, mail.Fail(mail.Limit, "too many wrong passwords; try again in 3m0s")
	case "closed":
		return nil, false, &mail.Error{Kind: mail.Denied, Status: mail.Status{5, 7, 13}, Err: mail.Fail(mail.Denied, "account jansen is closed: bill not paid")}
	case "revoked":
		return nil, false, mail.Fail(mail.Conflict, "the secret was revoked")
	case "ill":
		return nil, false, mail.Fail(mail.Unavailable, "the secret detail")
	case "panic":
		panic("a bug at the desk")
	}
	return nil, false, mail.Fail(mail.Denied, "the secret detail")
}

// withDesk has a second listener, where clients sign in.
func withDesk(t *testing.T, desk SignIn) *world {
	w := newWorld(t)
	putCert(t, w.disk, "mx.example")
	l := beside()
	l.signs, l.desk = true, desk
	w.besideTheEdge(l, func(c *Config) { c.TLSCert, c.TLSKey = "cert.pem", "key.pem" })
	return w.serve()
}

func b64(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }

func (c *client) ehlo(offers, not string) {
	c.t.Helper()
	if r := c.say("EHLO client.example", "250"); !strings.Contains(r, offers) || not != "" && strings.Contains(r, not) {
		c.t.Errorf("offered: %q; want %q and not %q", r, offers, not)
	}
}

func TestClientsSignInUnderTLS(t *testing.T) {
	w := withDesk(t, clerk{})
	open := w.dialAt(1)
	defer open.Close()
	open.want("220")
	open.say("AUTH WORD", "503 5.5.1 send EHLO first")
	open.ehlo("STARTTLS", "AUTH")
	open.say("AUTH WORD "+b64("right"), "538 5.7.11 encryption required for authentication; send STARTTLS first")
	c := open.secure()
	c.ehlo("AUTH WORD\r\n", "STARTTLS")
	for say, want := range map[string]string{
		"AUTH":                        "504 5.5.4",
		"AUTH PLAIN":                  "504 5.5.4 unsupported authentication mechanism",
		"AUTH WORD *":                 "501 5.5.2 invalid base64 data",
		"AUTH WORD " + b64("wrong"):   "535 5.7.8 username or password is wrong",
		"AUTH WORD " + b64("busy"):    "454 4.7.0 too many wrong passwords; try again in 3m0s",
		"AUTH WORD " + b64("revoked"): "454 4.7.0 the secret was revoked",
		"AUTH WORD " + b64("ill"):     "454 4.7.0 temporary authentication failure; try again later",
		"auth word " + b64("closed"):  "525 5.7.13 account jansen is closed: bill not paid",
	} {
		c.say(say, want)
	}
	c.say("AUTH WORD", "334 "+b64("which?"))
	c.say("*", "501 5.7.0 authentication canceled; not logged in")
	c.say("AUTH WORD", "334 ")
	c.say("?", "501 5.5.2 invalid base64 data")
	c.say("MAIL FROM:<>", "250")
	c.say("AUTH WORD "+b64("right"), "503 5.5.1 AUTH not allowed during a mail transaction")
	c.say("RSET", "250")
	c.say("AUTH WORD", "334 ")
	c.say(b64("right"), "235 2.7.0 authentication successful")
	c.say("AUTH WORD "+b64("right"), "503 5.5.1 already authenticated")
	c.ehlo("AUTH WORD", "") // which changes nothing (RFC 5321 section 4.1.4)
	c.say("AUTH WORD "+b64("right"), "503 5.5.1 already authenticated")
	c.sends()
	if b := w.stored()[0].Body; !strings.Contains(b, "with ESMTPSA (") {
		t.Errorf("it came %q", b)
	}
	if w.mu.Lock(); strings.Contains(w.log.String(), b64("wrong")) || !strings.Contains(w.log.String(), "the secret detail") {
		t.Errorf("the log has what was said, or not why it was wrong:\n%s", w.log.String())
	}
	w.mu.Unlock()
	c.say("QUIT", "221")
	w.nothingLeft()
}

// sends hands over a message.
func (c *client) sends() {
	c.t.Helper()
	c.say("MAIL FROM:<a@customer.example>", "250")
	c.say("RCPT TO:<b@world.example>", "250")
	c.say("DATA", "354")
	c.send("x: y\r\n")
	c.say(".", "250 2.0.0 queued")
}

// RFC 3207 section 4.2: what was said in clear does not count under TLS. A client that has logged in
// before, as for ATRN, does it again.
func TestWhoHasSignedInInClearDoesItAgainUnderTLS(t *testing.T) {
	w := withDesk(t, clerk{clear: true})
	open := w.dialAt(1)
	defer open.Close()
	open.want("220")
	open.ehlo("AUTH WORD", "")
	open.say("AUTH WORD "+b64("right"), "235")
	open.sends()
	c := open.secure()
	c.ehlo("AUTH WORD", "")
	c.sends()
	c.say("AUTH WORD "+b64("right"), "235")
	c.sends()
	c.say("QUIT", "221")
	for i, want := range []string{"with ESMTPA\r\n", "with ESMTPS (", "with ESMTPSA ("} {
		if b := w.stored()[i].Body; !strings.Contains(b, want) {
			t.Errorf("message %d came %q; want %s", i, b, want)
		}
	}
	w.nothingLeft()
}

func TestABugAtTheDeskEndsTheSessionAlone(t *testing.T) {
	w := withDesk(t, clerk{clear: true})
	c := w.dialAt(1)
	defer c.Close()
	c.want("220")
	c.ehlo("AUTH", "")
	c.say("AUTH WORD "+b64("panic"), "421 4.3.0")
	c.want("")
}

// At the edge nobody signs in, whoever stands at the desk.
func TestStrangersAreNotAskedForPasswords(t *testing.T) {
	w := withDesk(t, clerk{clear: true})
	c := w.dial()
	defer c.Close()
	c.want("220")
	c.ehlo("250", "AUTH")
	c.say("AUTH WORD "+b64("right"), "502 5.5.1 AUTH not available")
}
