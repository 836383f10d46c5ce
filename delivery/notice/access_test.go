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
	notes := []port25.Note{{Kind: port25.NoteFinding, Blocklists: []string{"list.example"}, Transcript: []port25.TranscriptLine{{Text: "250 " + words, ShouldReject: true}}}, {Kind: port25.NoteCustomerReply, Text: words}, {Kind: port25.NoteProviderComment, Text: words}}
	write := func(locale mailgen.Locale, about port25.NoticeKind, number int, state port25.ExceptionState, doubt port25.InconclusiveReason) {
		w := AccessLetter{Hostname: "mx.provider.example", Pages: "https://provider.example/my/port25", Owed: port25.Notice{Kind: about, Address: a, Case: number}, Notes: notes,
			Dossier: &port25.Record{Login: "jansen", Dialup: doubt == port25.StillAccepts, Exceptions: []port25.Exception{{Address: a, State: state, Justification: words, Reason: words}},
				Cases: []port25.Case{{Number: 1, Address: a, HasComplaint: doubt == port25.AmbiguousReply, Reason: words}}, Tests: []port25.RelayTest{{Address: a, Stage: port25.StageInconclusive, Inconclusive: doubt}}}}
		letter, body, err := w.Write(People{Locale: locale, To: []spool.Target{{To: []mail.Recipient{{Address: "jansen@provider.example"}}}}}, 1)
		text := strings.ReplaceAll(strings.ReplaceAll(string(body), crlf, " "), "2J{case}", "")
		if err != nil || len(letter.Targets) != 1 || strings.ContainsAny(text, "{\r\n\x00\x1b") || about == port25.NoticeOpenRelay && !strings.Contains(text, "!!! <- 250 x") {
			t.Errorf("%s in %s: %v\n%s", about, locale, err, body)
		}
	}
	for _, locale := range []mailgen.Locale{mailgen.English, mailgen.Dutch} {
		for about, state := range map[port25.NoticeKind]port25.ExceptionState{port25.NoticeRequested: port25.Requested, port25.NoticeUndecided: port25.Requested,
			port25.NoticeGranted: port25.Granted, port25.NoticeRefused: port25.Refused, port25.NoticeWithdrawn: port25.Withdrawn} {
			write(locale, about, 0, state, "")
		}
		for _, about := range []port25.NoticeKind{port25.NoticeOpenRelay, port25.NoticeComplaint, port25.NoticeTestResult, port25.NoticeProviderComment, port25.NoticeUnblocked, port25.NoticeNoResponse, port25.NoticeCustomerReply, port25.NoticeOverdue} {
			for _, doubt := range []port25.InconclusiveReason{port25.Unreachable, port25.AmbiguousReply, port25.StillAccepts, port25.NotOwned, port25.Aborted} {
				write(locale, about, 1, "", doubt)
			}
		}
	}
}
