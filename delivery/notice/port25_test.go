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

// Every notice must compose in every language and for every relay test result. Untrusted text must not be able to
// inject lines.
func TestEveryPort25NoticeComposes(t *testing.T) {
	a, untrusted := netip.MustParseAddr("192.0.2.10"), "x\r.\x00\x1b[2J{case}"
	notes := []port25.Note{{Kind: port25.NoteFinding, Blocklists: []string{"list.example"}, Transcript: []port25.TranscriptLine{{Text: "250 " + untrusted, ShouldReject: true}}}, {Kind: port25.NoteCustomerReply, Text: untrusted}, {Kind: port25.NoteProviderComment, Text: untrusted}}
	check := func(locale mailgen.Locale, kind port25.NoticeKind, number int, state port25.ExceptionState, inconclusive port25.InconclusiveReason) {
		if kind.IsForProvider() {
			locale = mailgen.English
		}
		rcpts := Recipients{Locale: locale, To: []spool.Target{{To: []mail.Recipient{{Address: "jansen@provider.example"}}}}}
		composer := port25Draft{draft: testBase("mx.provider.example", 1).newDraft(rcpts), Notice: port25.Notice{Kind: kind, Address: a, Case: number}, Notes: notes,
			Record: &port25.Record{Login: "jansen", Dialup: inconclusive == port25.StillAccepts, Exceptions: []port25.Exception{{Address: a, State: state, Justification: untrusted, Reason: untrusted}},
				Cases: []port25.Case{{Number: 1, Address: a, HasComplaint: inconclusive == port25.AmbiguousReply, Reason: untrusted}}, Tests: []port25.RelayTest{{Address: a, Stage: port25.StageInconclusive, Inconclusive: inconclusive}}}}
		x, c := &composer.Record.Exceptions[0], &composer.Record.Cases[0]
		composer.Record.ADSL, c.ReplyAddress = !composer.Record.Dialup, "case-1@provider.example"
		x.Questions = []port25.Question{{Text: untrusted, Answer: untrusted, AnsweredAt: 1}}
		switch kind {
		case port25.NoticeQuestion:
			x.Questions[0].AnsweredAt = 0
		case port25.NoticeLineClosed, port25.NoticeAutoClosed:
			c.Closure = port25.Closure{At: 1, Reason: untrusted}
		}
		notice, body, err := composer.compose().encode()
		text := strings.ReplaceAll(strings.ReplaceAll(string(body), crlf, " "), "2J{case}", "")
		if err != nil || len(notice.Targets) != 1 || strings.ContainsAny(text, "{\r\n\x00\x1b") || kind == port25.NoticeOpenRelay && !strings.Contains(text, "!!! <- 250 x") {
			t.Errorf("%s in %s: %v\n%s", kind, locale, err, body)
		}
		if author, _, _ := strings.Cut(string(body), crlf); strings.HasSuffix(author, " <case-1@provider.example>") != (number != 0 && !kind.IsForProvider()) {
			t.Errorf("%s has %s", kind, author)
		}
	}
	for _, locale := range []mailgen.Locale{mailgen.English, mailgen.Dutch} {
		for kind, state := range map[port25.NoticeKind]port25.ExceptionState{port25.NoticeRequested: port25.Requested, port25.NoticeUndecided: port25.Requested,
			port25.NoticeQuestion: port25.Requested, port25.NoticeQuestionAnswered: port25.Requested,
			port25.NoticeGranted: port25.Granted, port25.NoticeRefused: port25.Refused, port25.NoticeWithdrawn: port25.Withdrawn} {
			check(locale, kind, 0, state, "")
		}
		for _, kind := range []port25.NoticeKind{port25.NoticeOpenRelay, port25.NoticeComplaint, port25.NoticeTestResult, port25.NoticeProviderComment, port25.NoticeUnblocked, port25.NoticeNoResponse, port25.NoticeCustomerReply, port25.NoticeOverdue,
			port25.NoticeListed, port25.NoticeLineClosed, port25.NoticeLineReopened, port25.NoticeAutoClosed} {
			for _, inconclusive := range []port25.InconclusiveReason{port25.Unreachable, port25.AmbiguousReply, port25.StillAccepts, port25.NotOwned, port25.Aborted} {
				check(locale, kind, 1, "", inconclusive)
			}
		}
	}
}
