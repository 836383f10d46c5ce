package bounce

import (
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/access"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Each letter can be written in each language, whatever a test has found, and others' words add no line of their own.
func TestEveryLetterAboutPort25CanBeWritten(t *testing.T) {
	a, words := netip.MustParseAddr("192.0.2.10"), "x\r.\x00\x1b[2J{case}"
	notes := []access.Note{{Kind: access.Finding, Lists: []string{"list.example"}, Lines: []access.Line{{Text: "250 " + words, Wrong: true}}}, {Kind: access.Answer, Text: words}, {Kind: access.Remark, Text: words}}
	write := func(locale Locale, about access.About, number int, state access.State, doubt access.Doubt) {
		w := AccessLetter{Hostname: "mx.provider.example", Pages: "https://provider.example/my/port25", Owed: access.Letter{About: about, Address: a, Case: number}, Notes: notes,
			Dossier: &access.Dossier{Login: "jansen", Dials: doubt == access.Takes, Exceptions: []access.Exception{{Address: a, State: state, Why: words, Reason: words}},
				Cases: []access.Case{{Number: 1, Address: a, Abused: doubt == access.Unclear, Reason: words}}, Trials: []access.Trial{{Address: a, Stage: access.Unknown, Doubt: doubt}}}}
		letter, body, err := w.Write(People{Locale: locale, To: []spool.Target{{To: []mail.Recipient{{Address: "jansen@provider.example"}}}}}, 1)
		text := strings.ReplaceAll(strings.ReplaceAll(string(body), crlf, " "), "2J{case}", "")
		if err != nil || len(letter.Targets) != 1 || strings.ContainsAny(text, "{\r\n\x00\x1b") || about == access.Found && !strings.Contains(text, "!!! <- 250 x") {
			t.Errorf("%s in %s: %v\n%s", about, locale, err, body)
		}
	}
	for _, locale := range []Locale{English, Dutch} {
		for about, state := range map[access.About]access.State{access.Requested: access.Asked, access.Undecided: access.Asked,
			access.WasGranted: access.Granted, access.WasRefused: access.Refused, access.WasWithdrawn: access.Withdrawn} {
			write(locale, about, 0, state, "")
		}
		for _, about := range []access.About{access.Found, access.Complained, access.Tested, access.Remarked, access.Lifted, access.Silent, access.Answered, access.Overdue} {
			for _, doubt := range []access.Doubt{access.Unreached, access.Unclear, access.Takes, access.NotHis, access.BrokenOff} {
				write(locale, about, 1, "", doubt)
			}
		}
	}
}
