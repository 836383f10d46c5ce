package portal

import (
	_ "embed"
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
	english = "en"
	dutch   = "nl"
)

//go:embed en.txt
var englishText string

//go:embed nl.txt
var dutchText string

// forms writes numbers, sizes and times as people of a language read them.
type forms struct {
	lang string
	zone *time.Location
	book i18n.Book
}

func (s *Server) forms(lang string) forms { return forms{lang, s.zone, s.books[lang]} }

func (f forms) funcs() template.FuncMap {
	return template.FuncMap{
		"t": f.say, "label": label, "commands": splitCommands, "cause": f.cause, "program": f.program, "num": f.number, "size": f.size, "age": f.age, "ago": f.ago, "when": f.when, "clock": f.clock, "hour": f.hour, "stamp": stamp,
		"dec": f.decimal, "day": f.day, "plain": func(v any) string { return idn.Show(plain(fmt.Sprint(v))) }, "exact": func(v any) string { return plain(fmt.Sprint(v)) }, "zone": f.zoneName, "percent": percent, "join": strings.Join, "lines": strings.Lines, "name": nameOf, "word": func(v any) string { return quoted(plain(fmt.Sprint(v))) }, "list": func(all ...any) []any { return all },
	}
}

// program names what a snippet is for. One that has no sentence of its own is called as the API does.
func (f forms) program(name string) string {
	key := strings.ToLower(strings.ReplaceAll(strings.ReplaceAll(name, ",", ""), " ", "-"))
	if text, ok := f.book.Say("setup." + key); ok {
		return text
	}
	return plain(name)
}

// cause says why the filter or the edge did not simply take a message. Empty: its words as a whole were the reason.
func (f forms) cause(name string) string {
	return i18n.Causes(f.lang)[name]
}

// say is a sentence of the language's file. What is put in may be of any type; numbers are written as
// the language has them, and count chooses between one and many.
func (f forms) say(name string, with ...any) (string, error) {
	var texts []string
	for i, w := range with {
		switch x := w.(type) {
		case int:
			texts = append(texts, f.number(int64(x)))
		case int64:
			texts = append(texts, f.number(x))
		default:
			texts = append(texts, idn.Show(plain(fmt.Sprint(w))))
		}
		if i%2 == 0 && texts[i] == "" {
			return "", fmt.Errorf("translation %s: argument %d has no name", name, i)
		}
	}
	s, ok := f.book.Say(name, texts...)
	if !ok {
		return "", fmt.Errorf("missing translation %q for language %s", name, f.lang)
	}
	return s, nil
}

// separators of thousands and of decimals.
func (f forms) signs() (thousands, point string) {
	if f.lang == dutch {
		return ".", ","
	}
	return ",", "."
}

func (f forms) number(n any) string {
	i, ok := n.(int64)
	if !ok {
		fmt.Sscan(fmt.Sprint(n), &i)
	}
	digits, sign := strconv.FormatInt(i, 10), ""
	if i < 0 {
		digits, sign = digits[1:], "−"
	}
	thousands, _ := f.signs()
	for at := len(digits) - 3; at > 0; at -= 3 {
		digits = digits[:at] + thousands + digits[at:]
	}
	return sign + digits
}

// decimal has one digit behind the point.
func (f forms) decimal(x float64) string {
	_, point := f.signs()
	return strings.Replace(strconv.FormatFloat(x, 'f', 1, 64), ".", point, 1)
}

// size is a number of bytes: 2.4 MiB.
func (f forms) size(bytes any) string {
	var n int64
	fmt.Sscan(fmt.Sprint(int64Of(bytes)), &n)
	if n < 1024 {
		return f.number(n) + " B"
	}
	x, unit := float64(n), ""
	for _, unit = range []string{"KiB", "MiB", "GiB", "TiB"} {
		if x /= 1024; x < 1024 {
			break
		}
	}
	if x >= 100 || x == math.Trunc(x) {
		return f.number(int64(math.Round(x))) + " " + unit
	}
	return f.decimal(x) + " " + unit
}

func int64Of(v any) int64 {
	switch x := v.(type) {
	case int64:
		return x
	case int:
		return int64(x)
	case float64:
		return int64(x)
	}
	n, _ := strconv.ParseInt(fmt.Sprint(v), 10, 64)
	return n
}

// age is a duration as people say it: 31 min, 7h50, 11 d.
func (f forms) age(d time.Duration) string {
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
	return f.number(minutes/60/24) + " d"
}

// ago is the age of a moment.
func (f forms) ago(t time.Time) string { return f.age(time.Since(t)) }

var months = map[string][]string{
	english: {"Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"},
	dutch:   {"jan", "feb", "mrt", "apr", "mei", "jun", "jul", "aug", "sep", "okt", "nov", "dec"},
}

var yesterday = map[string]string{english: "yesterday ", dutch: "gisteren "}

// clock is a moment as people say it: 14:32, yesterday 17:52, 3 Nov 10:05, 3 Nov 2025.
func (f forms) clock(t time.Time) string {
	if t.IsZero() {
		return "–"
	}
	t, now := t.In(f.zone), time.Now().In(f.zone)
	day := func(t time.Time) time.Time { return time.Date(t.Year(), t.Month(), t.Day(), 12, 0, 0, 0, f.zone) }
	month := strconv.Itoa(t.Day()) + " " + months[f.lang][t.Month()-1]
	switch days := int(math.Round(day(now).Sub(day(t)).Hours() / 24)); {
	case days == 0:
		return t.Format("15:04")
	case days == 1:
		return yesterday[f.lang] + t.Format("15:04")
	case t.Year() == now.Year() || days > -300 && days < 300:
		return month + t.Format(" 15:04")
	}
	return month + t.Format(" 2006")
}

// hour is the time of day alone, for a moment of which the day was told.
func (f forms) hour(t time.Time) string { return t.In(f.zone).Format("15:04") }

// when is the same as an element, with the whole time for programs and for who points at it.
func (f forms) when(t time.Time) template.HTML {
	if t.IsZero() {
		return "–"
	}
	t = t.In(f.zone)
	return template.HTML(`<time datetime="` + t.Format(time.RFC3339) + `" title="` + t.Format("2006-01-02 15:04:05 MST") + `">` + f.clock(t) + `</time>`) // digits and words of this file
}

// nameOf is how people call whom the audit calls person/marloes.
func nameOf(who string) string {
	if _, name, ok := strings.Cut(who, "/"); ok {
		return plain(name)
	}
	return plain(who)
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// zoneName is how the zone is called just now: CET.
func (f forms) zoneName() string { return time.Now().In(f.zone).Format("MST") }

func percent(part, of int64) string {
	if of <= 0 {
		return "0%"
	}
	return strconv.FormatFloat(min(100, 100*float64(part)/float64(of)), 'f', 1, 64) + "%"
}

// plain makes strangers' text one that shows what it is: without control characters, and without those
// that turn the line around or hide between letters.
func plain(s string) string {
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
