package output

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"bsmtpd/mail"
)

func Size(bytes int64) string { return mail.Size(bytes).String() }

// Age is how long ago t was: "3h12m". Empty for the zero time.
func Age(now, t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return Duration(now.Sub(t))
}

// Duration is a duration in its two largest units.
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

// formatTwoUnits writes 3h05m; a list of a million messages has a million of them.
func formatTwoUnits(large int64, unit byte, small int64, smallUnit byte) string {
	b := append(strconv.AppendInt(make([]byte, 0, 16), large, 10), unit, byte('0'+small/10), byte('0'+small%10), smallUnit)
	return string(b)
}

// TimeLeft is how far off t is: "in 4m10s", "now" for what is due, empty for never.
func TimeLeft(now, t time.Time) string {
	switch {
	case t.IsZero():
		return ""
	case !t.After(now):
		return "now"
	}
	return "in " + Duration(t.Sub(now))
}

// Timestamp is t on the clock of whoever looks.
func Timestamp(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.Local().Format("2006-01-02 15:04:05")
}

func UnixTime(sec int64) time.Time {
	if sec == 0 {
		return time.Time{}
	}
	return time.Unix(sec, 0)
}

func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// Since is a moment and how long ago it was.
func Since(now, t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return fmt.Sprintf("%s (%s ago)", Timestamp(t), Duration(now.Sub(t)))
}

// Until is a moment to come and how far off it is.
func Until(now, t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return fmt.Sprintf("%s (%s)", Timestamp(t), TimeLeft(now, t))
}

func Parenthesize(s string) string {
	if s == "" {
		return ""
	}
	return "(" + s + ")"
}

func Nonzero(n int64) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprint(n)
}

func Plural(n int64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	if stem, ok := strings.CutSuffix(noun, "y"); ok && !strings.ContainsAny(stem[len(stem)-1:], "aeo") { // entries, and days
		return fmt.Sprintf("%d %sies", n, stem)
	}
	if strings.HasSuffix(noun, "s") {
		noun += "e"
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Hours is a time as --keep takes it.
func Hours(n int64) string {
	if n%24 == 0 {
		return fmt.Sprintf("%dd", n/24)
	}
	return fmt.Sprintf("%dh", n)
}

func Money(cents int64) string { return fmt.Sprintf("%d.%02d", cents/100, cents%100) }

func Score(f float64) string { return strconv.FormatFloat(f, 'f', 1, 64) }

// ShellQuote is a word as a shell takes it.
func ShellQuote(word string) string {
	if !strings.ContainsFunc(word, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-_=./:,@+", r)
	}) {
		return Sanitize(word)
	}
	return "'" + strings.ReplaceAll(Sanitize(word), "'", `'\''`) + "'"
}

// AbbreviateList is the first one, and how many more there are.
func AbbreviateList(items []string) string {
	switch len(items) {
	case 0:
		return ""
	case 1:
		return items[0]
	}
	return fmt.Sprintf("%s +%d", items[0], len(items)-1)
}
