package endpoint

import (
	"fmt"
	"math"
	"strings"

	"bsmtpd/api/wire"
)

func NewCheck(name string, v wire.Verdict, advice, format string, args ...any) wire.Check {
	return wire.Check{Name: name, Verdict: v, Found: fmt.Sprintf(format, args...), Advice: advice}
}

func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// maxWarningNames is the most names in one warning.
const maxWarningNames = 20

func JoinNames(names []string) string {
	if len(names) > maxWarningNames {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxWarningNames], ", "), len(names)-maxWarningNames)
	}
	return strings.Join(names, ", ")
}

func RoundTenth(f float64) float64 { return math.Round(f*10) / 10 }
