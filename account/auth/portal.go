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
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// CheckUser says whether it is the password of somebody of the provider, or of a partner. hash is
// what is kept of it; empty: there is no such person. Errors are as of Check.
func (a *Authenticator) CheckUser(ctx context.Context, name string, hash pwhash.Hash, password string, from netip.Addr) error {
	start := time.Now()
	// No login has a slash, so nobody's customer is meant.
	id := identity{Client: relay.Client{Login: mail.Login("person/" + name)}, username: "person/" + name, hash: hash}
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

// RemainingAttempts implements what the API asks for who was wrong: how many more wrong passwords are looked at, and how
// long it takes until there is another try; -1: nobody counts them.
func (a *Authenticator) RemainingAttempts(name string, from netip.Addr) (remaining int, wait time.Duration) {
	id, err := a.lookup(name)
	if err != nil || id.account == nil {
		id = identity{Client: relay.Client{Login: mail.Login("person/" + id.username)}, account: &directory.Account{}}
	}
	return a.limiter.remaining(a.settings.Load(), &id, from)
}

// IsDisabled reports an error of Check that says that the account is closed. The password was right.
func (a *Authenticator) IsDisabled(err error) bool { return isDisabled(err) }

// LimitMailRequest counts a letter that somebody wants sent, as a wrong password is counted. mail.Limit: he has
// asked for too many.
func (a *Authenticator) LimitMailRequest(from netip.Addr) error {
	cfg, id := a.settings.Load(), identity{username: "a letter"}
	return a.withRateLimit(context.Background(), cfg, &id, from, func() error {
		a.limiter.recordFailure(cfg, &id, from)
		return nil
	})
}

// Codes of a second factor are those of RFC 6238, as all programs on telephones make them.
const (
	totpPeriod       = 30 * time.Second
	totpSecretBytes  = 20 // RFC 4226 section 4: 160 bits
	numRecoveryCodes = 10
	recoveryCodeLen  = 10
)

// NewTOTPSecret makes up the secret of a second factor, in base32.
func (a *Authenticator) NewTOTPSecret() credentials.Cleartext {
	return credentials.Cleartext(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(a.randomBytes(totpSecretBytes)))
}

// NewRecoveryCodes makes up codes for the day when the telephone is gone.
func (a *Authenticator) NewRecoveryCodes() []string {
	out := make([]string, numRecoveryCodes)
	for i := range out {
		out[i] = a.GenerateSecret()[:recoveryCodeLen]
	}
	return out
}

// TOTPStep says for which step of time a code is right; 0: for none near now. The clocks of
// telephones differ, so the code before and the one after will do.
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
