package textfile

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

var (
	dateTimePattern = regexp.MustCompile(`^(.+?)(?:(?:T|,? )(\d{1,2}:\d\d.*))?$`)
	yearLastPattern = regexp.MustCompile(`^(\d{1,2}) (\d{1,2}) (\d{4})$`)
)

// ParseTime reads a date with an optional time of day, in RFC 3339 or as a spreadsheet rewrites it.
// The default zone is UTC. It rejects two-digit years, and dates whose day and month could be swapped.
func ParseTime(s string) (time.Time, error) {
	invalid := fmt.Errorf("%q is not a date with a four-digit year; write it as 2026-12-31 or 2026-12-31T18:00:00Z", s)
	parts := dateTimePattern.FindStringSubmatch(strings.Join(strings.Fields(s), " "))
	if parts == nil {
		return time.Time{}, invalid
	}
	date := strings.Join(strings.FieldsFunc(parts[1], func(r rune) bool { return strings.ContainsRune(" -/.,", r) }), " ")
	if m := yearLastPattern.FindStringSubmatch(date); m != nil {
		first, _ := strconv.Atoi(m[1])
		second, _ := strconv.Atoi(m[2])
		if first != second && min(first, second) > 0 && max(first, second) <= 12 {
			return time.Time{}, fmt.Errorf("%q is ambiguous; write %s-%02d-%02d or %[2]s-%02[4]d-%02[3]d (year-month-day)", s, m[3], second, first)
		}
	}
	clock := strings.ToUpper(strings.ReplaceAll(parts[2], " ", ""))
	if rest, utc := strings.CutSuffix(clock, "UTC"); utc {
		clock = rest
	}
	for _, d := range []string{"2006 1 2", "2 1 2006", "1 2 2006", "2 Jan 2006", "2 January 2006", "Jan 2 2006", "January 2 2006"} {
		for _, c := range []string{"", "15:04", "15:04:05", "3:04PM", "3:04:05PM", "15:04Z07:00", "15:04:05Z07:00", "15:04:05Z0700", "15:04:05Z07"} {
			if t, err := time.Parse(d+"|"+c, date+"|"+clock); err == nil {
				return t, nil
			}
		}
	}
	return time.Time{}, invalid
}
