package endpoint

import (
	"fmt"
	"math"
	"strings"
)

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
