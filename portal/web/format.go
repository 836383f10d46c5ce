package web

import (
	"fmt"
	"html/template"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode"

	"bsmtpd/internal/i18n"
	"bsmtpd/mail/idn"
)

// The languages of the pages.
const (
	English = "en"
	Dutch   = "nl"
)

// Formatter writes numbers, sizes and times as people of a language read them.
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
		"program":     f.programLabel,
		"num":         f.Number,
		"size":        f.size,
		"age":         f.Age,
		"ago":         f.ago,
		"timeElement": f.timeElement,
		"timestamp":   f.Timestamp,
		"timeOfDay":   f.timeOfDay,
		"rfc3339":     rfc3339,
		"decimal":     f.decimal,
		"day":         f.Day,
		"display":     func(value any) string { return idn.Display(Sanitize(fmt.Sprint(value))) },
		"sanitize":    func(value any) string { return Sanitize(fmt.Sprint(value)) },
		"zone":        f.zoneName,
		"percent":     Percent,
		"join":        strings.Join,
		"lines":       strings.Lines,
		"displayName": DisplayName,
		"shellQuote":  func(value any) string { return ShellQuote(Sanitize(fmt.Sprint(value))) },
		"list":        func(items ...any) []any { return items },
	}
}

// programLabel names what a snippet is for. One that has no sentence of its own is called as the API does.
func (f Formatter) programLabel(name string) string {
	key := strings.ToLower(strings.ReplaceAll(strings.ReplaceAll(name, ",", ""), " ", "-"))
	if text, ok := f.catalog.Translate("setup." + key); ok {
		return text
	}
	return Sanitize(name)
}

// causeText says why the filter or the edge did not simply take a message. Empty: its words as a whole were the reason.
func (f Formatter) causeText(name string) string {
	return i18n.Causes(f.Lang)[name]
}

// translate is a sentence of the language's file. What is put in may be of any type; numbers are written as
// the language has them, and count chooses between one and many.
func (f Formatter) translate(name string, args ...any) (string, error) {
	var texts []string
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

// decimal has one digit behind the point.
func (f Formatter) decimal(x float64) string {
	_, point := f.Separators()
	return strings.Replace(strconv.FormatFloat(x, 'f', 1, 64), ".", point, 1)
}

// size is a number of bytes: 2.4 MiB.
func (f Formatter) size(bytes any) string {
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
	return f.decimal(x) + " " + unit
}

// ToInt64 converts a number or a decimal string to an int64. It returns 0 if v is neither.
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

// Age is a duration as people say it: 31 min, 7h50, 11 d.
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

// ago is the age of a moment.
func (f Formatter) ago(t time.Time) string { return f.Age(time.Since(t)) }

// Months holds the abbreviated month names, by language.
var Months = map[string][]string{
	English: {"Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"},
	Dutch:   {"jan", "feb", "mrt", "apr", "mei", "jun", "jul", "aug", "sep", "okt", "nov", "dec"},
}

var yesterday = map[string]string{English: "yesterday ", Dutch: "gisteren "}

// Timestamp is a moment as people say it: 14:32, yesterday 17:52, 3 Nov 10:05, 3 Nov 2025.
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

// timeOfDay is the time of day alone, for a moment of which the day was told.
func (f Formatter) timeOfDay(t time.Time) string { return t.In(f.zone).Format("15:04") }

// timeElement is the same as an element, with the whole time for programs and for who points at it.
func (f Formatter) timeElement(t time.Time) template.HTML {
	if t.IsZero() {
		return "–"
	}
	t = t.In(f.zone)
	return template.HTML(`<time datetime="` + t.Format(time.RFC3339) + `" title="` + t.Format("2006-01-02 15:04:05 MST") + `">` + f.Timestamp(t) + `</time>`) // digits and words of this file
}

// DisplayName is how people call whom the audit calls person/marloes.
func DisplayName(actor string) string {
	if _, name, ok := strings.Cut(actor, "/"); ok {
		return Sanitize(name)
	}
	return Sanitize(actor)
}

func rfc3339(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// zoneName is how the zone is called just now: CET.
func (f Formatter) zoneName() string { return time.Now().In(f.zone).Format("MST") }

// Percent formats part/of as a percentage, capped at 100.
func Percent(part, total int64) string {
	if total <= 0 {
		return "0%"
	}
	return strconv.FormatFloat(min(100, 100*float64(part)/float64(total)), 'f', 1, 64) + "%"
}

// Sanitize makes strangers' text one that shows what it is: without control characters, and without those
// that turn the line around or hide between letters.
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

// Day is one as the API writes it, 2027-01-15, in words.
func (f Formatter) Day(text string) string {
	t, err := time.Parse(time.DateOnly, text)
	if err != nil {
		return Sanitize(text)
	}
	return i18n.FormatDate(f.Lang, t)
}
