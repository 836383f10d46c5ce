package replyclass

import (
	_ "embed"
	"slices"
	"strconv"
	"strings"
	"testing"

	"bsmtpd/mail"
)

//go:embed testdata/replies.txt
var replies string

var stageNames = []string{"connect", "hello", "starttls", "mail", "rcpt", "data", "final"}

// replyCase is one line of testdata/replies.txt.
type replyCase struct {
	rejection Rejection
	class     string
	decision  string
	text      string
	section   string
}

func loadCases(t testing.TB) (out []replyCase) {
	section := ""
	for text := range strings.Lines(replies) {
		text = strings.TrimSpace(text)
		if s, ok := strings.CutPrefix(text, "## "); ok {
			section = s
		}
		if text == "" || text[0] == '#' {
			continue
		}
		f := strings.Split(text, " | ")
		if len(f) != 4 {
			t.Fatalf("%q has %d columns, not 4", text, len(f))
		}
		tc := replyCase{rejection: Rejection{Stage: Stage(slices.Index(stageNames, f[0])), Reply: parseReply(t, f[1])}, class: f[2], decision: f[3], text: text, section: section}
		out = append(out, tc)
	}
	return out
}

// parseReply parses a reply as delivery does, splitting off the enhanced status code if mail.Status can hold it.
func parseReply(t testing.TB, text string) mail.Reply {
	code, err := strconv.Atoi(text[:3])
	if err != nil {
		t.Fatalf("%q does not begin with a code", text)
	}
	status, rest := mail.ParseStatus(strings.TrimLeft(text[3:], " -"))
	return mail.Reply{Code: code, Status: status, Text: strings.ReplaceAll(rest, `\n`, "\n")}
}

func TestClassifyRealReplies(t *testing.T) {
	for _, tc := range loadCases(t) {
		if class, d := tc.rejection.Classify(); class.String() != tc.class || d.String() != tc.decision {
			t.Errorf("%s: %s\n\tis taken for %s: %s\n\tnot for      %s: %s", tc.section, tc.text, class, d, tc.class, tc.decision)
		}
	}
}

// A server-wide rejection is deferred even after the server has accepted other mail. Any other rejection is then
// trusted and bounces.
func TestClassifyAfterAcceptedMail(t *testing.T) {
	for _, tc := range loadCases(t) {
		tc.rejection.AcceptedOthers = true
		class, d := tc.rejection.Classify()
		want := Defer
		if tc.rejection.Stage >= Mail && class < AuthRequired {
			want = Bounce
		}
		if d != want {
			t.Errorf("%s\n\t%s of a server that just took mail: %s, not %s", tc.text, class, d, want)
		}
	}
}

func FuzzReply(f *testing.F) {
	for _, tc := range loadCases(f) {
		f.Add(uint8(tc.rejection.Stage), tc.rejection.Reply.Code, tc.rejection.Reply.Text)
	}
	f.Fuzz(func(t *testing.T, stage uint8, code int, text string) {
		r := Rejection{Stage: Stage(stage % 7), Reply: mail.Reply{Code: code, Text: text}}
		class, d := r.Classify()
		if class.String() == "" || r.Stage < Mail && d != Defer {
			t.Fatalf("%q at %s: %d, %s", text, stageNames[r.Stage], class, d)
		}
		// An address in the text must not affect the class.
		r.Reply.Text += " <relay.spf@virus.example>:"
		if a, _ := r.Classify(); a != class {
			t.Fatalf("%q is about %s, with an address behind it about %s", text, class, a)
		}
	})
}
