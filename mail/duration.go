package mail

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// ParseDuration parses a duration from the configuration, the command line or the API. It accepts the syntax of
// time.ParseDuration and the units d (24h) and w (7d). It rejects negative durations.
func ParseDuration(s string) (time.Duration, error) {
	errInvalid := fmt.Errorf("%q is not a duration; use a value such as 30s, 20m, 4h or 5d", s)
	for unit, hours := range map[string]float64{"d": 24, "w": 7 * 24} {
		num, ok := strings.CutSuffix(s, unit)
		if !ok {
			continue
		}
		f, err := strconv.ParseFloat(num, 64)
		if err != nil || math.IsNaN(f) || f < 0 || f*hours >= math.MaxInt64/float64(time.Hour) {
			return 0, errInvalid
		}
		return time.Duration(f * hours * float64(time.Hour)), nil
	}
	d, err := time.ParseDuration(s)
	if err != nil || d < 0 {
		return 0, errInvalid
	}
	return d, nil
}

// FormatDuration formats d without trailing zero units: "20m", not "20m0s".
func FormatDuration(d time.Duration) string {
	if d >= 48*time.Hour && d%(24*time.Hour) == 0 {
		return fmt.Sprintf("%dd", d/(24*time.Hour))
	}
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}
