package notice

import (
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/port25"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Each letter can be written in each language, whatever a test has found, and others' words add no line of their own.
func TestEveryLetterAboutPort25CanBeWritten(t *testing.T) {
	a, words := netip.MustParseAddr("192.0.2.10"), "x\r.\x00\x1b[2J{case}"
	notes := []port25.Note{{Kind: port25.Finding, Lists: []string{"list.example"}, Lines: []port25.Line{{Text: "250 " + words, Wrong: true}}}, {Kind: port25.Answer, Text: words}, {Kind: port25.Remark, Text: words}}
	write := func(locale mailgen.Locale, about port25.About, number int, state port25.State, doubt port25.Doubt) {
		w := AccessLetter{Hostname: "mx.provider.example", Pages: "https://provider.example/my/port25", Owed: port25.Letter{About: about, Address: a, Case: number}, Notes: notes,
			Dossier: &port25.Dossier{Login: "jansen", Dials: doubt == port25.Takes, Exceptions: []port25.Exception{{Address: a, State: state, Why: words, Reason: words}},
				Cases: []port25.Case{{Number: 1, Address: a, Abused: doubt == port25.Unclear, Reason: words}}, Trials: []port25.Trial{{Address: a, Stage: port25.Unknown, Doubt: doubt}}}}
		letter, body, err := w.Write(People{Locale: locale, To: []spool.Target{{To: []mail.Recipient{{Address: "jansen@provider.example"}}}}}, 1)
		text := strings.ReplaceAll(strings.ReplaceAll(string(body), crlf, " "), "2J{case}", "")
		if err != nil || len(letter.Targets) != 1 || strings.ContainsAny(text, "{\r\n\x00\x1b") || about == port25.Found && !strings.Contains(text, "!!! <- 250 x") {
			t.Errorf("%s in %s: %v\n%s", about, locale, err, body)
		}
	}
	for _, locale := range []mailgen.Locale{mailgen.English, mailgen.Dutch} {
		for about, state := range map[port25.About]port25.State{port25.Requested: port25.Asked, port25.Undecided: port25.Asked,
			port25.WasGranted: port25.Granted, port25.WasRefused: port25.Refused, port25.WasWithdrawn: port25.Withdrawn} {
			write(locale, about, 0, state, "")
		}
		for _, about := range []port25.About{port25.Found, port25.Complained, port25.Tested, port25.Remarked, port25.Lifted, port25.Silent, port25.Answered, port25.Overdue} {
			for _, doubt := range []port25.Doubt{port25.Unreached, port25.Unclear, port25.Takes, port25.NotHis, port25.BrokenOff} {
				write(locale, about, 1, "", doubt)
			}
		}
	}
}
