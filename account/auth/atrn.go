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

// ATRNAuthenticator authenticates customer servers that collect their mail with ATRN (RFC 2645). These servers use
// CRAM-MD5, which requires a secret stored in cleartext. They therefore have a separate generated secret that is
// valid only for ATRN.
type ATRNAuthenticator struct{ auth *Authenticator }

// ForATRN returns the authenticator for the ATRN listener. No other listener may use it.
func (a *Authenticator) ForATRN() ATRNAuthenticator { return ATRNAuthenticator{a} }

// Mechanisms returns the SASL mechanisms to offer. CRAM-MD5 is offered even on insecure connections, because it
// does not reveal the secret.
func (a ATRNAuthenticator) Mechanisms(secure bool) []string {
	if secure {
		return []string{"CRAM-MD5", "PLAIN", "LOGIN"}
	}
	return []string{"CRAM-MD5"}
}

// Begin starts a SASL exchange with the given mechanism.
func (a ATRNAuthenticator) Begin(ctx context.Context, mechanism string, from netip.Addr) (Exchange, error) {
	base := attempt{auth: a.auth, ctx: ctx, from: from}
	if mechanism == "CRAM-MD5" {
		return &cramMD5Exchange{attempt: base}, nil
	}
	return a.auth.begin(ctx, mechanism, from, a.authenticate)
}

// authenticate checks a PLAIN or LOGIN password against the ATRN secret, and then against the account's password.
func (a ATRNAuthenticator) authenticate(ctx context.Context, name, password string, from netip.Addr) (credentials.Grant, error) {
	id, secret, err := a.auth.lookupATRNSecret(name)
	if err != nil {
		return credentials.Grant{Client: id.loggableClient()}, a.auth.countResult(err)
	}
	if secret != "" && subtle.ConstantTimeCompare([]byte(secret), []byte(password)) == 1 {
		return atrnGrant(&id), a.auth.countResult(id.checkEnabled())
	}
	return a.auth.Authenticate(ctx, name, password, from)
}

// lookupATRNSecret resolves a username and returns the account's ATRN secret, or "" if there is none.
func (a *Authenticator) lookupATRNSecret(name string) (identity, string, error) {
	id, err := a.lookup(name)
	if err != nil || id.account == nil || id.account.IsMailbox() || id.Server != "" {
		return id, "", err
	}
	s, err := a.deps.Secrets.ATRNSecret(id.Login)
	if err != nil || s == nil || s.AccountCreated != id.account.Created {
		return id, "", wrapUnavailable(err)
	}
	id.setAt = s.SetAt
	return id, string(s.Secret), nil
}

// atrnGrant describes a login with the secret that lookupATRNSecret read.
func atrnGrant(id *identity) credentials.Grant {
	return credentials.Grant{Client: id.Client, AccountCreated: id.account.Created, SetAt: id.setAt, ATRN: true}
}

// cramMD5Exchange implements CRAM-MD5 (RFC 2195). Failures are not rate limited, because a 130-bit secret cannot be
// guessed.
type cramMD5Exchange struct {
	attempt
	challenge []byte
}

func (c *cramMD5Exchange) Next(response []byte) (challenge []byte, done bool, err error) {
	if c.challenge == nil {
		if response != nil {
			return nil, false, mail.Fail(mail.Invalid, "CRAM-MD5 does not allow an initial response")
		}
		c.challenge = fmt.Appendf(nil, "<%x.%d@%s>", c.auth.randomBytes(12), time.Now().Unix(), c.auth.deps.Hostname)
		return c.challenge, false, nil
	}
	start := time.Now()
	i := bytes.LastIndexByte(response, ' ')
	if i < 0 {
		return nil, false, mail.Fail(mail.Invalid, "malformed CRAM-MD5 response: expected a username, a space and a digest")
	}
	id, secret, err := c.auth.lookupATRNSecret(string(response[:i]))
	if err != nil {
		return nil, false, c.auth.countResult(err)
	}
	m := hmac.New(md5.New, []byte(secret))
	m.Write(c.challenge)
	got, err := hex.DecodeString(string(response[i+1:]))
	if secret != "" && err == nil && hmac.Equal(m.Sum(nil), got) {
		c.grant = atrnGrant(&id)
		err := c.auth.countResult(id.checkEnabled())
		return nil, err == nil, err
	}
	if err := host.Sleep(c.ctx, failureDelay-time.Since(start)); err != nil {
		return nil, false, unavailable(err)
	}
	reason := fmt.Sprintf("wrong ATRN secret for %s; to set a new one, run: bsmtpd account password %s --atrn", id.loggableClient(), id.Login)
	if id.account == nil {
		return nil, false, c.auth.countResult(id.deniedError())
	}
	return nil, false, c.auth.countResult(mail.Fail(mail.Denied, reason))
}
