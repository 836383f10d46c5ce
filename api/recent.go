package api

import (
	"cmp"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// maxClockSkew is how far the clock of an OpenID provider may be ahead of ours.
const maxClockSkew = 5 * time.Minute

// recentUntil is when the login of a session stops being recent.
//
// An OpenID Connect session ends staffLife after the authentication at the provider (see
// issuedLife), so its end gives the time of that authentication.
func recentUntil(one *users.Session) mail.Time {
	if one.Who.Issued() != "" {
		return one.Until.Add(recently - staffLife)
	}
	return cmp.Or(one.Inherited, one.Since).Add(recently)
}

// issuedLife is the life of an OpenID Connect session: staffLife, counted from auth_time. An
// authentication that is not recent, has no time or lies in the future counts as just too old. It
// still gives a session for everything that needs no recent login.
func issuedLife(authenticated, now time.Time) time.Duration {
	const tooOld = recently + maxClockSkew // also on a node whose clock is behind
	age := now.Sub(authenticated)
	if authenticated.IsZero() || age < -maxClockSkew {
		age = tooOld
	}
	return staffLife - min(max(age, 0), tooOld)
}

// needRecent refuses a session whose login is not recent. Tokens and the admin socket always pass.
// Endpoints use recentOnly, unless only some of their requests create a secret.
func (c Caller) needRecent() error {
	if c.old {
		return mail.Fail(mail.Denied, wire.LogInAgain)
	}
	return nil
}
