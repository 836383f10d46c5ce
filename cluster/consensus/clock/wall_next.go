//go:build bsmtpd_next

package clock

import (
	"os"
	"time"
)

// Wall returns the system time, shifted by the duration in the environment variable NEXT_CLOCK, such as "-3h".
func Wall() time.Time {
	wrong, err := time.ParseDuration(os.Getenv("NEXT_CLOCK"))
	if err != nil {
		return time.Now()
	}
	return time.Now().Add(wrong)
}
