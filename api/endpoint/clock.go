package endpoint

import (
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Clock provides the time and the limits of the replicated state.
type Clock interface {
	Now() mail.Time
	Settings() (spool.Settings, directory.Limits)
}

// SessionClock returns the current time and the session lifetime, which directory.Reader needs to detect expired
// sessions.
func SessionClock(node Clock) (now mail.Time, lifetime time.Duration) {
	_, limits := node.Settings()
	return mail.At(node.Now().Std()), limits.SessionLifetime
}

// StateTime converts a wall-clock time supplied by a client to cluster time, which may be ahead of the wall clock
// (see cluster.Node.Now). now is the current cluster time. The zero time converts to 0.
func StateTime(now mail.Time, t time.Time) mail.Time {
	if t.IsZero() {
		return 0
	}
	if skew := time.Until(now.Std()); skew > time.Second {
		t = t.Add(skew)
	}
	return mail.At(t)
}

// CheckUntil returns a mail.Invalid error if the expiration time t is set and is not in the future.
func CheckUntil(t time.Time) error {
	if !t.IsZero() && !t.After(time.Now()) {
		return mail.Failf(mail.Invalid, "until %s is in the past", t.Format(time.RFC3339))
	}
	return nil
}
