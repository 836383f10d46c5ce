package auth

import (
	"context"
	"crypto/subtle"
	"encoding/base32"
	"net/netip"
	"strings"
	"time"

	"github.com/pquerna/otp/totp"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// CheckUser checks the password of a staff or partner user. hash is the user's stored hash, or empty if the user
// does not exist. It returns the same errors as Check.
func (a *Authenticator) CheckUser(ctx context.Context, name string, hash pwhash.Hash, password string, from netip.Addr) error {
	start := time.Now()
	// Account logins contain no slash, so this name cannot collide with one.
	id := identity{Login: mail.Login("person/" + name), username: "person/" + name, hash: hash}
	if hash != "" {
		id.account = &directory.Account{Login: id.Login}
	}
	err := a.checkPassword(ctx, &id, password, from)
	if mail.KindOf(err) == mail.Denied {
		if serr := host.Sleep(ctx, failureDelay-time.Since(start)); serr != nil {
			return unavailable(serr)
		}
	}
	return a.countResult(err)
}

// RemainingAttempts returns how many more wrong passwords are allowed, and the wait for the next attempt after
// those. remaining is -1 if the address is not rate limited. The API calls it after a failed login.
func (a *Authenticator) RemainingAttempts(name string, from netip.Addr) (remaining int, wait time.Duration) {
	id, err := a.lookup(name)
	if err != nil || id.account == nil {
		id = identity{Login: mail.Login("person/" + id.username), account: &directory.Account{}}
	}
	return a.limiter.remaining(a.settings.Load(), &id, from)
}

// IsDisabled reports whether an error from Check means that the password was correct but the account is disabled.
func (a *Authenticator) IsDisabled(err error) bool { return isDisabled(err) }

// LimitMailRequest counts a request for an email, such as a login link, against the client's wrong-password limit.
// It returns mail.Limit if the client has made too many.
func (a *Authenticator) LimitMailRequest(from netip.Addr) error {
	cfg, id := a.settings.Load(), identity{username: "a letter"}
	return a.withRateLimit(context.Background(), cfg, &id, from, func() error {
		a.limiter.recordFailure(cfg, &id, from)
		return nil
	})
}

// Two-factor authentication uses TOTP (RFC 6238) with the parameters that all authenticator apps support.
const (
	totpPeriod       = 30 * time.Second
	totpSecretBytes  = 20 // RFC 4226 section 4: 160 bits
	numRecoveryCodes = 10
	recoveryCodeLen  = 10
)

// NewTOTPSecret returns a random TOTP secret in base32.
func (a *Authenticator) NewTOTPSecret() credentials.Cleartext {
	return credentials.Cleartext(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(a.randomBytes(totpSecretBytes)))
}

// NewRecoveryCodes returns random codes with which a user can log in after losing their authenticator app.
func (a *Authenticator) NewRecoveryCodes() []string {
	out := make([]string, numRecoveryCodes)
	for i := range out {
		out[i] = a.GenerateSecret()[:recoveryCodeLen]
	}
	return out
}

// TOTPStep returns the time step for which code is valid, or 0 if there is none. To allow for clock skew, it tries
// the steps before and after now as well.
func (a *Authenticator) TOTPStep(secret credentials.Cleartext, code string, now time.Time) uint64 {
	code = strings.Join(strings.Fields(code), "")
	for _, skew := range []time.Duration{0, -totpPeriod, totpPeriod} {
		at := now.Add(skew)
		want, err := totp.GenerateCode(string(secret), at)
		if err == nil && subtle.ConstantTimeCompare([]byte(want), []byte(code)) == 1 {
			return uint64(at.Unix()) / uint64(totpPeriod/time.Second)
		}
	}
	return 0
}
