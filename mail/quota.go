package mail

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode"
)

// minUnitlessQuota is the smallest nonzero quota accepted without a unit. A smaller number is unlikely to mean
// bytes: "50" probably means 50MiB.
const minUnitlessQuota = 10_000

// ParseQuota parses a customer's quota. It accepts the units of ParseSize and spreadsheet number formats such as
// "52.428.800" and "1,5 GiB". For ambiguous input it returns an error that suggests what to write.
func ParseQuota(s string) (Size, error) {
	text := strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || r == '\'' { // a thousands separator, or space before the unit
			return -1
		}
		return r
	}, s)
	num, unit := cutUnit(text)
	if !strings.ContainsAny(s, "0123456789") { // such as "unlimited"
		return 0, fmt.Errorf("%q is not a size; use a value such as 20MiB or 1.5GiB, or 0 for the default quota", s)
	}
	if strings.ContainsAny(num, "eE") {
		return 0, fmt.Errorf("%q may have been rounded; give all digits or use a unit, such as 20MiB", s)
	}
	num, unambiguous := normalizeNumber(num)
	if !unambiguous {
		return 0, fmt.Errorf("%q is ambiguous (decimal or thousands separator); use a whole number, such as 1500MiB", s)
	}
	var n int64
	f, err := strconv.ParseFloat(num, 64)
	if whole, werr := strconv.ParseInt(num, 10, 64); werr == nil && (unit == 0 || whole <= math.MaxInt64/unit) {
		n = whole * max(unit, 1) // a float64 might lose precision
	} else if f *= float64(max(unit, 1)); f < math.MaxInt64 {
		n = int64(f)
	}
	switch {
	case err != nil || strings.Trim(num, "0123456789.") != "" || f >= math.MaxInt64:
		return 0, fmt.Errorf("%q is not a size; use a value such as 20MiB or 1.5GiB", s)
	case unit == 0 && f > 0 && f < minUnitlessQuota:
		return 0, fmt.Errorf("%q has no unit; use %sMiB, or %sB if you really mean bytes", s, num, num)
	}
	return Size(n), nil
}

// normalizeNumber removes thousands separators and uses a point as the decimal separator. It returns false if the
// separators are ambiguous, as in "1,500".
func normalizeNumber(s string) (string, bool) {
	last := strings.LastIndexAny(s, ".,")
	if last < 0 {
		return s, true
	}
	sep := s[last : last+1]
	if otherSep := strings.Trim(".,", sep); strings.Count(s, sep) > 1 {
		if strings.Contains(s, otherSep) || !hasThousandsGroups(s, sep) {
			return s, false
		}
		return strings.ReplaceAll(s, sep, ""), true
	} else if whole := s[:last]; strings.Contains(whole, otherSep) {
		if !hasThousandsGroups(whole, otherSep) {
			return s, false
		}
		return strings.ReplaceAll(whole, otherSep, "") + "." + s[last+1:], true
	}
	return s[:last] + "." + s[last+1:], len(s)-last-1 != 3 || last == 0 || last > 3 || s[0] == '0'
}

func hasThousandsGroups(s, sep string) bool {
	for i, group := range strings.Split(s, sep) {
		if len(group) != 3 && (i > 0 || group == "" || len(group) > 3) {
			return false
		}
	}
	return true
}

// Exact returns the shortest string with a whole number that ParseQuota parses to exactly s, such as "50MiB", "1GB"
// or "12345B".
func (s Size) Exact() string {
	best := strconv.FormatInt(int64(s), 10)
	if s <= 0 {
		return best
	}
	best += "B"
	for _, u := range sizeUnits {
		if text := strconv.FormatInt(int64(s)/u.bytes, 10) + u.name; int64(s)%u.bytes == 0 && len(text) < len(best) {
			best = text
		}
	}
	return best
}
