package endpoint

import (
	"fmt"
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

// SessionClock is what directory.Reader needs to know which sessions are too old.
func SessionClock(node Clock) (now mail.Time, lifetime time.Duration) {
	_, limits := node.Settings()
	return mail.At(node.Now().Std()), limits.SessionLifetime
}

// StateTime is a moment that somebody read off his own clock, as a time of the rows:
// these may be ahead of the clock on the wall (see cluster.Node.Now).
func StateTime(now mail.Time, t time.Time) mail.Time {
	if t.IsZero() {
		return 0
	}
	if skew := time.Until(now.Std()); skew > time.Second {
		t = t.Add(skew)
	}
	return mail.At(t)
}

func CheckUntil(t time.Time) error {
	if !t.IsZero() && !t.After(time.Now()) {
		return mail.Fail(mail.Invalid, fmt.Sprintf("until %s is in the past", t.Format(time.RFC3339)))
	}
	return nil
}
