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

var stages = []string{"connect", "hello", "starttls", "mail", "rcpt", "data", "final"}

// line is one reply of the table.
type line struct {
	r         Refusal
	about     string
	decision  string
	text      string
	inSection string
}

func table(t testing.TB) (out []line) {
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
		l := line{r: Refusal{Stage: Stage(slices.Index(stages, f[0])), Reply: reply(t, f[1])}, about: f[2], decision: f[3], text: text, inSection: section}
		out = append(out, l)
	}
	return out
}

// reply reads one as delivery does: the enhanced code stands apart where it fits.
func reply(t testing.TB, text string) mail.Reply {
	code, err := strconv.Atoi(text[:3])
	if err != nil {
		t.Fatalf("%q does not begin with a code", text)
	}
	status, rest := mail.ParseStatus(strings.TrimLeft(text[3:], " -"))
	return mail.Reply{Code: code, Status: status, Text: strings.ReplaceAll(rest, `\n`, "\n")}
}

func TestWhatRealServersSay(t *testing.T) {
	for _, l := range table(t) {
		if about, d := l.r.Judge(); about.String() != l.about || d.String() != l.decision {
			t.Errorf("%s: %s\n\tis taken for %s: %s\n\tnot for      %s: %s", l.inSection, l.text, about, d, l.about, l.decision)
		}
	}
}

// What is about us stays about us however much the server took before, and what it says of
// a message is believed at last when it took another one a moment ago.
func TestTheMoreAServerTakesTheMoreItIsBelieved(t *testing.T) {
	for _, l := range table(t) {
		l.r.Taken = true
		about, d := l.r.Judge()
		want := Keep
		if l.r.Stage >= Mail && about < Login {
			want = Return
		}
		if d != want {
			t.Errorf("%s\n\t%s of a server that just took mail: %s, not %s", l.text, about, d, want)
		}
	}
}

func FuzzReply(f *testing.F) {
	for _, l := range table(f) {
		f.Add(uint8(l.r.Stage), l.r.Reply.Code, l.r.Reply.Text)
	}
	f.Fuzz(func(t *testing.T, stage uint8, code int, text string) {
		r := Refusal{Stage: Stage(stage % 7), Reply: mail.Reply{Code: code, Text: text}}
		about, d := r.Judge()
		if about.String() == "" || r.Stage < Mail && d != Keep {
			t.Fatalf("%q at %s: %d, %s", text, stages[r.Stage], about, d)
		}
		// An address tells nothing.
		r.Reply.Text += " <relay.spf@virus.example>:"
		if a, _ := r.Judge(); a != about {
			t.Fatalf("%q is about %s, with an address behind it about %s", text, about, a)
		}
	})
}
