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
	stage   Stage
	reply   mail.Reply
	class   string
	text    string
	section string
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
		if len(f) != 3 {
			t.Fatalf("%q has %d columns, not 3", text, len(f))
		}
		tc := replyCase{stage: Stage(slices.Index(stageNames, f[0])), reply: parseReply(t, f[1]), class: f[2], text: text, section: section}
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
		if class := Classify(tc.stage, tc.reply).Class; class.String() != tc.class {
			t.Errorf("%s: %s has the class %s", tc.section, tc.text, class)
		}
	}
}

func FuzzReply(f *testing.F) {
	for _, tc := range loadCases(f) {
		f.Add(uint8(tc.stage), tc.reply.Code, tc.reply.Text)
	}
	f.Fuzz(func(t *testing.T, n uint8, code int, text string) {
		stage := Stage(n % 7)
		r := mail.Reply{Code: code}
		r.Status, r.Text = mail.ParseStatus(text)
		c := Classify(stage, r)
		if c.Class.String() == "" {
			t.Fatalf("%q has the undefined class %d", r, c.Class)
		}
		if stage < Mail && c.Class < AuthRequired {
			t.Fatalf("%q at %s is taken to concern one message", r, stageNames[stage])
		}
		if Classify(Connect, r).Topic != c.Topic {
			t.Fatalf("the topic of %q depends on the stage", r)
		}
		r.Text += " <relay.spf@virus.example>:"
		if got := Classify(stage, r); got != c {
			t.Fatalf("the last address in %q changes the cause from %v to %v", r, c, got)
		}
	})
}

// A phrase with a capital, a hyphen or a replaced synonym would never match.
func TestPhrasesAreNormalized(t *testing.T) {
	for _, rule := range rules {
		for _, phrase := range slices.Concat(rule.match...) {
			words := strings.Trim(phrase, "#$. ")
			if text := normalize(mail.Reply{Text: words}); !containsPhrase(text, words) {
				t.Errorf("%q does not match its normalized form %q", phrase, text)
			}
		}
	}
}
