package endpoint

import (
	"fmt"
	"math"
	"strings"

	"bsmtpd/api/wire"
)

// NewCheck returns a check result whose Found text is formatted as by fmt.Sprintf.
func NewCheck(name string, v wire.Verdict, advice, format string, args ...any) wire.Check {
	return wire.Check{Name: name, Verdict: v, Found: fmt.Sprintf(format, args...), Advice: advice}
}

// Plural formats a count with its noun, as in "1 message" or "2 messages".
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// maxWarningNames is the maximum number of names listed in one warning.
const maxWarningNames = 20

// JoinNames joins up to maxWarningNames names with commas, and appends the number of any others.
func JoinNames(names []string) string {
	if len(names) > maxWarningNames {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxWarningNames], ", "), len(names)-maxWarningNames)
	}
	return strings.Join(names, ", ")
}

// RoundTenth rounds f to one decimal place.
func RoundTenth(f float64) float64 { return math.Round(f*10) / 10 }
