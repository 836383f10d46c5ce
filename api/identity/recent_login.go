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
// An OpenID Connect session ends staffSessionLifetime after the authentication at the provider (see
// oidcSessionLifetime), so its end gives the time of that authentication.
func RecentUntil(session *users.Session) mail.Time {
	if session.Principal.OIDCDigest() != "" {
		return session.Expires.Add(RecentLoginWindow - staffSessionLifetime)
	}
	return cmp.Or(session.InheritedSince, session.Since).Add(RecentLoginWindow)
}

// oidcSessionLifetime is the life of an OpenID Connect session: staffSessionLifetime, counted from auth_time. An
// authentication that is not recent, has no time or lies in the future counts as just too old. It
// still gives a session for everything that needs no recent login.
func oidcSessionLifetime(authTime, now time.Time) time.Duration {
	const tooOld = RecentLoginWindow + maxClockSkew // also on a node whose clock is behind
	age := now.Sub(authTime)
	if authTime.IsZero() || age < -maxClockSkew {
		age = tooOld
	}
	return staffSessionLifetime - min(max(age, 0), tooOld)
}

// RecentLoginWindow is how old a log-in may be for what would let somebody in for good: see RecentOnly.
const RecentLoginWindow = 30 * time.Minute
