package identity

import (
	"cmp"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/mail"
)

// maxClockSkew is how far the clock of an OpenID provider may be ahead of ours.
const maxClockSkew = 5 * time.Minute

// RecentUntil returns the time at which a session's login stops counting as recent.
//
// An OpenID Connect session expires staffSessionLifetime after the authentication at the provider (see
// oidcSessionLifetime), so the time of that authentication is derived from its expiration.
func RecentUntil(session *users.Session) mail.Time {
	if session.Principal.OIDCDigest() != "" {
		return session.Expires.Add(RecentLoginWindow - staffSessionLifetime)
	}
	return cmp.Or(session.InheritedSince, session.Since).Add(RecentLoginWindow)
}

// oidcSessionLifetime returns the remaining lifetime of a new OpenID Connect session: staffSessionLifetime, counted
// from auth_time. An auth_time that is old, missing or in the future is treated as just too old to be recent. The
// session is then still valid for everything that needs no recent login.
func oidcSessionLifetime(authTime, now time.Time) time.Duration {
	const tooOld = RecentLoginWindow + maxClockSkew // not recent even on a node whose clock is behind
	age := now.Sub(authTime)
	if authTime.IsZero() || age < -maxClockSkew {
		age = tooOld
	}
	return staffSessionLifetime - min(max(age, 0), tooOld)
}

// RecentLoginWindow is the maximum age of a login for operations that could grant permanent access; see
// endpoint.RequireRecentLogin.
const RecentLoginWindow = 30 * time.Minute
