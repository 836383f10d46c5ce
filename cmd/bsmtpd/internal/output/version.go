package output

import (
	"fmt"
	"strings"
	"time"

	"bsmtpd/api/wire"
)

// Version formats a release together with its protocol version, if both are known.
func Version(version string, protocol int) string {
	if version == "" || protocol == 0 {
		return version
	}
	return fmt.Sprintf("%s (protocol %d)", version, protocol)
}

// RollbackWindow says until when an upgrade can be rolled back. It returns "" if w is nil.
func RollbackWindow(now time.Time, w *wire.RollbackWindow) string {
	switch {
	case w == nil:
		return ""
	case len(w.Obstacles) > 0:
		return "possible; the upgrade cannot be finalized yet: " + strings.Join(w.Obstacles, "; ")
	case w.Until.IsZero():
		return `possible until you run "bsmtpd cluster finalize"`
	}
	return "possible until " + Until(now, w.Until) + `, or until you run "bsmtpd cluster finalize"`
}
