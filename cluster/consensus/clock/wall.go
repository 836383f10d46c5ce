//go:build !bsmtpd_next

package clock

import "time"

// Wall returns the system time.
func Wall() time.Time { return time.Now() }
