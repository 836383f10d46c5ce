package web

import (
	"fmt"
	"html/template"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode"

	"bsmtpd/api/historyview"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail/idn"
)

// The languages that the portal supports.
const (
	English = "en"
	Dutch   = "nl"
)

// Formatter formats numbers, sizes and times for one language.
type Formatter struct {
	Lang    string
	zone    *time.Location
	catalog i18n.Catalog
}

// Formatter returns the formatter for a language, in the portal's time zone.
func (s *Site) Formatter(lang string) Formatter { return Formatter{lang, s.Zone, s.Catalogs[lang]} }

func (f Formatter) funcs() template.FuncMap {
	return template.FuncMap{
		"t":           f.translate,
		"label":       Label,
		"commands":    SplitCommands,
		"cause":       f.causeText,
		"signal":      f.signalLabel,
		"program":     f.programLabel,
		"num":         f.Number,
		"size":        f.Size,
		"age":         f.Age,
		"ago":         f.ago,
		"timeElement": f.timeElement,
		"timestamp":   f.Timestamp,
		"timeOfDay":   f.timeOfDay,
		"rfc3339":     rfc3339,
		"decimal":     f.Decimal,
		"day":         f.Day,
		"display":     display,
		"sanitize":    func(value any) string { return Sanitize(fmt.Sprint(value)) },
		"zone":        f.zoneName,
		"percent":     Percent,
		"otherFrom":   historyview.OtherFrom,
		"senderHint":  historyview.SenderHint,
		"join":        strings.Join,
		"lines":       strings.Lines,
		"displayName": DisplayName,
		"shellQuote":  func(value any) string { return ShellQuote(Sanitize(fmt.Sprint(value))) },
		"list":        func(items ...any) []any { return items },
	}
}

// programLabel returns the display name of the program that a configuration snippet is for. If the catalog has no
// entry, it returns the name that the API uses.
func (f Formatter) programLabel(name string) string {
	key := strings.ToLower(strings.ReplaceAll(strings.ReplaceAll(name, ",", ""), " ", "-"))
	if text, ok := f.catalog.Translate("setup." + key); ok {
		return text
	}
	return Sanitize(name)
}

// signalLabel returns the explanation of a signal in the spam score. If the catalog has none, as for a scanner's signal,
// it returns the name.
func (f Formatter) signalLabel(name string) string {
	if text, ok := f.catalog.Translate("signal." + strings.ToLower(strings.ReplaceAll(name, " ", "-"))); ok {
		return text
	}
	return Sanitize(name)
}

// causeText returns the translated reason why the filter or the MX listener did not accept a message normally. It
// returns "" if name is not a specific cause.
func (f Formatter) causeText(name string) string {
	return i18n.Causes(f.Lang)[name]
}

// translate returns the catalog entry name with its placeholders filled in. args alternates placeholder names and
// values of any type. Integers are formatted for the language, and the "count" argument selects singular or plural.
func (f Formatter) translate(name string, args ...any) (string, error) {
	var texts []any
	for i, arg := range args {
		switch x := arg.(type) {
		case int:
			texts = append(texts, f.Number(int64(x)))
		case int64:
			texts = append(texts, f.Number(x))
		default:
			texts = append(texts, idn.Display(Sanitize(fmt.Sprint(arg))))
		}
		if i%2 == 0 && texts[i] == "" {
			return "", fmt.Errorf("translation %s: argument %d has no name", name, i)
		}
	}
	s, ok := f.catalog.Translate(name, texts...)
	if !ok {
		return "", fmt.Errorf("missing translation %q for language %s", name, f.Lang)
	}
	return s, nil
}

// Separators returns the thousands separator and the decimal mark.
func (f Formatter) Separators() (thousands, point string) {
	if f.Lang == Dutch {
		return ".", ","
	}
	return ",", "."
}

// Number formats an integer with thousands separators.
func (f Formatter) Number(n any) string {
	i, ok := n.(int64)
	if !ok {
		fmt.Sscan(fmt.Sprint(n), &i)
	}
	digits, sign := strconv.FormatInt(i, 10), ""
	if i < 0 {
		digits, sign = digits[1:], "−"
	}
	thousands, _ := f.Separators()
	for pos := len(digits) - 3; pos > 0; pos -= 3 {
		digits = digits[:pos] + thousands + digits[pos:]
	}
	return sign + digits
}

// Decimal formats x with one decimal place.
func (f Formatter) Decimal(x float64) string {
	_, point := f.Separators()
	return strings.Replace(strconv.FormatFloat(x, 'f', 1, 64), ".", point, 1)
}

// Size formats a number of bytes, as in "2.4 MiB".
func (f Formatter) Size(bytes any) string {
	var n int64
	fmt.Sscan(fmt.Sprint(ToInt64(bytes)), &n)
	if n < 1024 {
		return f.Number(n) + " B"
	}
	x, unit := float64(n), ""
	for _, unit = range []string{"KiB", "MiB", "GiB", "TiB"} {
		if x /= 1024; x < 1024 {
			break
		}
	}
	if x >= 100 || x == math.Trunc(x) {
		return f.Number(int64(math.Round(x))) + " " + unit
	}
	return f.Decimal(x) + " " + unit
}

// ToInt64 converts a number or a decimal string to an int64. It returns 0 if value is neither.
func ToInt64(value any) int64 {
	switch x := value.(type) {
	case int64:
		return x
	case int:
		return int64(x)
	case float64:
		return int64(x)
	}
	n, _ := strconv.ParseInt(fmt.Sprint(value), 10, 64)
	return n
}

// Age formats a duration briefly, as in "31 min", "7h50" or "11 d".
func (f Formatter) Age(d time.Duration) string {
	minutes := int64(d / time.Minute)
	switch {
	case d < 0:
		return "0 s"
	case d < 2*time.Minute:
		return strconv.Itoa(int(d/time.Second)) + " s"
	case minutes < 120:
		return strconv.FormatInt(minutes, 10) + " min"
	case minutes < 48*60:
		return fmt.Sprintf("%dh%02d", minutes/60, minutes%60)
	}
	return f.Number(minutes/60/24) + " d"
}

// ago formats the time elapsed since t.
func (f Formatter) ago(t time.Time) string { return f.Age(time.Since(t)) }

// Months holds the abbreviated month names, by language.
var Months = map[string][]string{
	English: {"Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"},
	Dutch:   {"jan", "feb", "mrt", "apr", "mei", "jun", "jul", "aug", "sep", "okt", "nov", "dec"},
}

var yesterday = map[string]string{English: "yesterday ", Dutch: "gisteren "}

// Timestamp formats t relative to today, as in "14:32", "yesterday 17:52", "3 Nov 10:05" or "3 Nov 2025".
func (f Formatter) Timestamp(t time.Time) string {
	if t.IsZero() {
		return "–"
	}
	t, now := t.In(f.zone), time.Now().In(f.zone)
	day := func(t time.Time) time.Time { return time.Date(t.Year(), t.Month(), t.Day(), 12, 0, 0, 0, f.zone) }
	month := strconv.Itoa(t.Day()) + " " + Months[f.Lang][t.Month()-1]
	switch days := int(math.Round(day(now).Sub(day(t)).Hours() / 24)); {
	case days == 0:
		return t.Format("15:04")
	case days == 1:
		return yesterday[f.Lang] + t.Format("15:04")
	case t.Year() == now.Year() || days > -300 && days < 300:
		return month + t.Format(" 15:04")
	}
	return month + t.Format(" 2006")
}

// timeOfDay formats only the hour and minute of t, for use where the date is already shown.
func (f Formatter) timeOfDay(t time.Time) string { return t.In(f.zone).Format("15:04") }

// timeElement returns Timestamp(t) as an HTML time element, with the full time in its datetime attribute and
// tooltip.
func (f Formatter) timeElement(t time.Time) template.HTML {
	if t.IsZero() {
		return "–"
	}
	t = t.In(f.zone)
	return template.HTML(`<time datetime="` + t.Format(time.RFC3339) + `" title="` + t.Format("2006-01-02 15:04:05 MST") + `">` + f.Timestamp(t) + `</time>`) // safe: contains no user input
}

// DisplayName strips the kind from an actor's name in the audit log: "person/marloes" becomes "marloes".
func DisplayName(actor string) string {
	if _, name, ok := strings.Cut(actor, "/"); ok {
		return Sanitize(name)
	}
	return Sanitize(actor)
}

// display formats untrusted text, which may be an optional field, for a page.
func display(value any) string {
	if text, ok := value.(*string); ok && text != nil {
		value = *text
	}
	return idn.Display(Sanitize(fmt.Sprint(value)))
}

func rfc3339(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// zoneName returns the current abbreviation of the time zone, such as "CET".
func (f Formatter) zoneName() string { return time.Now().In(f.zone).Format("MST") }

// Percent formats part/total as a percentage, capped at 100.
func Percent(part, total int64) string {
	if total <= 0 {
		return "0%"
	}
	return strconv.FormatFloat(min(100, 100*float64(part)/float64(total)), 'f', 1, 64) + "%"
}

// Sanitize removes control characters, bidirectional overrides and invisible characters from untrusted text, so
// that it cannot disguise its content. Newlines and tabs become spaces.
func Sanitize(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\n' || r == '\t':
			return ' '
		case unicode.Is(unicode.Cc, r) || unicode.Is(unicode.Cf, r) || r == unicode.ReplacementChar:
			return -1
		}
		return r
	}, s)
}

// Day formats an API date, such as "2027-01-15", in the language's long form.
func (f Formatter) Day(text string) string {
	t, err := time.Parse(time.DateOnly, text)
	if err != nil {
		return Sanitize(text)
	}
	return i18n.FormatDate(f.Lang, t)
}
