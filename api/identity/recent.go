package identity

import (
	"cmp"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/mail"
)

// maxClockSkew is how far the clock of an OpenID provider may be ahead of ours.
const maxClockSkew = 5 * time.Minute

// RecentUntil is when the login of a session stops being recent.
//
// An OpenID Connect session ends staffLife after the authentication at the provider (see
// issuedLife), so its end gives the time of that authentication.
func RecentUntil(one *users.Session) mail.Time {
	if one.Principal.OIDCDigest() != "" {
		return one.Expires.Add(Recently - staffLife)
	}
	return cmp.Or(one.InheritedSince, one.Since).Add(Recently)
}

// issuedLife is the life of an OpenID Connect session: staffLife, counted from auth_time. An
// authentication that is not recent, has no time or lies in the future counts as just too old. It
// still gives a session for everything that needs no recent login.
func issuedLife(authenticated, now time.Time) time.Duration {
	const tooOld = Recently + maxClockSkew // also on a node whose clock is behind
	age := now.Sub(authenticated)
	if authenticated.IsZero() || age < -maxClockSkew {
		age = tooOld
	}
	return staffLife - min(max(age, 0), tooOld)
}

// Recently is how old a log-in may be for what would let somebody in for good: see RecentOnly.
const Recently = 30 * time.Minute
