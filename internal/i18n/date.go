package i18n

import (
	"strconv"
	"time"
)

var months = map[string][12]string{
	"en": {"January", "February", "March", "April", "May", "June", "July", "August", "September", "October", "November", "December"},
	"nl": {"januari", "februari", "maart", "april", "mei", "juni", "juli", "augustus", "september", "oktober", "november", "december"},
}

// FormatDate formats the date of t in English ("en") or Dutch ("nl"), as in "15 January 2027". It falls back to
// English for other languages.
func FormatDate(lang string, t time.Time) string {
	names, ok := months[lang]
	if !ok {
		names = months["en"]
	}
	return strconv.Itoa(t.Day()) + " " + names[t.Month()-1] + " " + strconv.Itoa(t.Year())
}
