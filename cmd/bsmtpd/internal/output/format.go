package output

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// Size formats a number of bytes with a unit, as in "20MiB".
func Size(bytes int64) string { return mail.Size(bytes).String() }

// Age formats the time since t, as in "3h12m". It returns "" for the zero time.
func Age(now, t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return Duration(now.Sub(t))
}

// Duration formats d in its two largest units. Negative durations count as zero.
func Duration(d time.Duration) string {
	if d < 0 {
		d = 0
	}
	switch s := int64(d / time.Second); {
	case s < 60:
		return strconv.FormatInt(s, 10) + "s"
	case s < 3600:
		return formatTwoUnits(s/60, 'm', s%60, 's')
	case s < 86400:
		return formatTwoUnits(s/3600, 'h', s/60%60, 'm')
	default:
		return formatTwoUnits(s/86400, 'd', s/3600%24, 'h')
	}
}

// formatTwoUnits formats a duration such as "3h05m". It avoids fmt for speed, because a listing may have a million
// rows.
func formatTwoUnits(large int64, unit byte, small int64, smallUnit byte) string {
	b := append(strconv.AppendInt(make([]byte, 0, 16), large, 10), unit, byte('0'+small/10), byte('0'+small%10), smallUnit)
	return string(b)
}

// TimeLeft formats the time until t, as in "in 4m10s". It returns "now" if t has passed and "" for the zero time.
func TimeLeft(now, t time.Time) string {
	switch {
	case t.IsZero():
		return ""
	case !t.After(now):
		return "now"
	}
	return "in " + Duration(t.Sub(now))
}

// Timestamp formats t in the local time zone. It returns "" for the zero time.
func Timestamp(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.Local().Format("2006-01-02 15:04:05")
}

// UnixTime converts Unix seconds to a time. It returns the zero time for 0.
func UnixTime(sec int64) time.Time {
	if sec == 0 {
		return time.Time{}
	}
	return time.Unix(sec, 0)
}

// YesNo formats b as "yes" or "no".
func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// Since formats a past time followed by its age. It returns "" for the zero time.
func Since(now, t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return fmt.Sprintf("%s (%s ago)", Timestamp(t), Duration(now.Sub(t)))
}

// Until formats a future time followed by the time remaining. It returns "" for the zero time.
func Until(now, t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return fmt.Sprintf("%s (%s)", Timestamp(t), TimeLeft(now, t))
}

// Parenthesize encloses s in parentheses, unless it is empty.
func Parenthesize(s string) string {
	if s == "" {
		return ""
	}
	return "(" + s + ")"
}

// Nonzero formats n, or returns "" if it is 0.
func Nonzero(n int64) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprint(n)
}

// Integer is the type of a count.
type Integer interface{ ~int | ~int64 | ~uint64 }

// Plural formats a count with its English noun, as in "1 entry" or "2 entries".
func Plural[N Integer](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	if stem, ok := strings.CutSuffix(noun, "y"); ok && !strings.ContainsAny(stem[len(stem)-1:], "aeo") { // "entries", but "days"
		return fmt.Sprintf("%d %sies", n, stem)
	}
	if strings.HasSuffix(noun, "s") {
		noun += "e"
	}
	return strconv.FormatInt(int64(n), 10) + " " + noun + "s"
}

// Hours formats n hours in the syntax of --keep, as in "2h" or "3d".
func Hours(n int64) string {
	if n%24 == 0 {
		return fmt.Sprintf("%dd", n/24)
	}
	return fmt.Sprintf("%dh", n)
}

// Money formats an amount in cents with two decimal places and no currency.
func Money(cents int64) string { return fmt.Sprintf("%d.%02d", cents/100, cents%100) }

// Score formats a spam score with one decimal place.
func Score(f float64) string { return strconv.FormatFloat(f, 'f', 1, 64) }

// ShellQuote sanitizes word and quotes it for a shell if it contains special characters.
func ShellQuote(word string) string { return host.ShellQuote(Sanitize(word)) }

// AbbreviateList returns the first item and the number of others, as in "anna@example.net +2".
func AbbreviateList(items []string) string {
	switch len(items) {
	case 0:
		return ""
	case 1:
		return items[0]
	}
	return fmt.Sprintf("%s +%d", items[0], len(items)-1)
}
