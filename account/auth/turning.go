package auth

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/md5"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"net/netip"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Turning signs in customers' servers that collect their mail by ATRN (RFC 2645). They know
// CRAM-MD5, which needs a secret that is kept in clear: so they have one that was drawn for this and
// opens nothing else.
type Turning struct{ desk *Desk }

// Turning is the desk for the listener that offers ATRN, and for no other.
func (d *Desk) Turning() Turning { return Turning{d} }

// Mechanisms are as those of a Desk, with CRAM-MD5 on any line: it does not tell the secret.
func (t Turning) Mechanisms(secure bool) []string {
	if secure {
		return []string{"CRAM-MD5", "PLAIN", "LOGIN"}
	}
	return []string{"CRAM-MD5"}
}

// Begin starts an exchange by one of them.
func (t Turning) Begin(ctx context.Context, mechanism string, from netip.Addr) (Exchange, error) {
	a := attempt{desk: t.desk, ctx: ctx, from: from}
	if mechanism == "CRAM-MD5" {
		return &cram{attempt: a}, nil
	}
	return t.desk.begin(ctx, mechanism, from, t.check)
}

// check takes the drawn secret by PLAIN and LOGIN, too, and else the account's password.
func (t Turning) check(ctx context.Context, name, password string, from netip.Addr) (credentials.Grant, error) {
	who, secret, err := t.desk.turningOf(name)
	if err != nil {
		return credentials.Grant{Client: who.known()}, t.desk.count(err)
	}
	if secret != "" && subtle.ConstantTimeCompare([]byte(secret), []byte(password)) == 1 {
		return atrnGrant(&who), t.desk.count(who.open())
	}
	return t.desk.Authenticate(ctx, name, password, from)
}

// turningOf is the secret by which an account's server collects mail; empty: there is none.
func (d *Desk) turningOf(name string) (client, string, error) {
	who, err := d.find(name)
	if err != nil || who.account == nil || who.Server != "" {
		return who, "", err
	}
	s, err := d.deps.Secrets.Turning(who.Login)
	if err != nil || s == nil || s.Of != who.account.Created {
		return who, "", unless(err)
	}
	who.set = s.Set
	return who, string(s.Secret), nil
}

// atrnGrant describes a login with the secret that turningOf read.
func atrnGrant(who *client) credentials.Grant {
	return credentials.Grant{Client: who.Client, Created: who.account.Created, Set: who.set, ATRN: true}
}

// cram is CRAM-MD5 (RFC 2195). Nobody guesses 130 bits, so guesses are not counted.
type cram struct {
	attempt
	challenge []byte
}

func (c *cram) Next(response []byte) (challenge []byte, done bool, err error) {
	if c.challenge == nil {
		if response != nil {
			return nil, false, mail.Fail(mail.Invalid, "CRAM-MD5 does not allow an initial response")
		}
		c.challenge = fmt.Appendf(nil, "<%x.%d@%s>", c.desk.draw(12), time.Now().Unix(), c.desk.deps.Hostname)
		return c.challenge, false, nil
	}
	began := time.Now()
	i := bytes.LastIndexByte(response, ' ')
	if i < 0 {
		return nil, false, mail.Fail(mail.Invalid, "malformed CRAM-MD5 response: expected a username, a space and a digest")
	}
	who, secret, err := c.desk.turningOf(string(response[:i]))
	if err != nil {
		return nil, false, c.desk.count(err)
	}
	m := hmac.New(md5.New, []byte(secret))
	m.Write(c.challenge)
	got, err := hex.DecodeString(string(response[i+1:]))
	if secret != "" && err == nil && hmac.Equal(m.Sum(nil), got) {
		c.grant = atrnGrant(&who)
		err := c.desk.count(who.open())
		return nil, err == nil, err
	}
	if err := host.Sleep(c.ctx, pause-time.Since(began)); err != nil {
		return nil, false, unavailable(err)
	}
	why := fmt.Sprintf("wrong ATRN secret for %s; to set a new one, run: bsmtpd account password %s --atrn", who.known(), who.Login)
	if who.account == nil {
		return nil, false, c.desk.count(who.denied())
	}
	return nil, false, c.desk.count(mail.Fail(mail.Denied, why))
}
