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

// CheckPerson says whether it is the password of somebody of the provider, or of a partner. hash is
// what is kept of it; empty: there is no such person. Errors are as of Check.
func (d *Desk) CheckPerson(ctx context.Context, name string, hash pwhash.Hash, password string, from netip.Addr) error {
	began := time.Now()
	// No login has a slash, so nobody's customer is meant.
	who := client{Client: relay.Client{Login: mail.Login("person/" + name)}, typed: "person/" + name, hash: hash}
	if hash != "" {
		who.account = &directory.Account{Login: who.Login}
	}
	err := d.judge(ctx, &who, password, from)
	if mail.KindOf(err) == mail.Denied {
		if serr := host.Sleep(ctx, pause-time.Since(began)); serr != nil {
			return unavailable(serr)
		}
	}
	return d.count(err)
}

// Tries implements what the API asks for who was wrong: how many more wrong passwords are looked at, and how
// long it takes until there is another try; -1: nobody counts them.
func (d *Desk) Tries(name string, from netip.Addr) (left int, wait time.Duration) {
	who, err := d.find(name)
	if err != nil || who.account == nil {
		who = client{Client: relay.Client{Login: mail.Login("person/" + who.typed)}, account: &directory.Account{}}
	}
	return d.guesses.left(d.set.Load(), &who, from)
}

// IsClosed reports an error of Check that says that the account is closed. The password was right.
func (d *Desk) IsClosed(err error) bool { return isClosed(err) }

// Bother counts a letter that somebody wants sent, as a wrong password is counted. mail.Limit: he has
// asked for too many.
func (d *Desk) Bother(from netip.Addr) error {
	set, who := d.set.Load(), client{typed: "a letter"}
	return d.limited(context.Background(), set, &who, from, func() error {
		d.guesses.wrong(set, &who, from)
		return nil
	})
}

// Codes of a second factor are those of RFC 6238, as all programs on telephones make them.
const (
	codeEvery   = 30 * time.Second
	factorBytes = 20 // RFC 4226 section 4: 160 bits
	spareCodes  = 10
	spareLen    = 10
)

// NewFactor makes up the secret of a second factor, in base32.
func (d *Desk) NewFactor() credentials.Clear {
	return credentials.Clear(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(d.draw(factorBytes)))
}

// SpareCodes makes up codes for the day when the telephone is gone.
func (d *Desk) SpareCodes() []string {
	out := make([]string, spareCodes)
	for i := range out {
		out[i] = d.Secret()[:spareLen]
	}
	return out
}

// CodeStep says for which step of time a code is right; 0: for none near now. The clocks of
// telephones differ, so the code before and the one after will do.
func (d *Desk) CodeStep(secret credentials.Clear, code string, now time.Time) uint64 {
	code = strings.Join(strings.Fields(code), "")
	for _, off := range []time.Duration{0, -codeEvery, codeEvery} {
		at := now.Add(off)
		want, err := totp.GenerateCode(string(secret), at)
		if err == nil && subtle.ConstantTimeCompare([]byte(want), []byte(code)) == 1 {
			return uint64(at.Unix()) / uint64(codeEvery/time.Second)
		}
	}
	return 0
}
