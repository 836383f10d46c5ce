package listing

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
)

const received = "Received: from a.example ([192.0.2.1])\r\n\tby mx.example; Tue, 3 Mar 2026 10:00:02 +0100\r\n"

// typicalMessage is like mail from a large provider. Its signatures and IDs are random, so they do not compress.
func typicalMessage() string {
	return received + "DKIM-Signature: v=1; b=" + randomText(340) + "\r\nX-Gm-Message-State: " + randomText(200) + "\r\nX-Received: by 10.0.0.1\r\n" +
		"MIME-Version: 1.0\r\nFrom: Anna de Vries <anna.devries@else.example>\r\nDate: Tue, 3 Mar 2026 10:00:00 +0100\r\n" +
		"Message-ID: <" + randomText(48) + "@mail.gmail.com>\r\nSubject: Quotation for the new roof\r\n of the shed\r\nTo: Piet Jansen <piet@jansen.example>\r\n" +
		"Content-Type: multipart/alternative; boundary=\"000000000000a1b2c3061f9e8d7c\"\r\n\r\n" +
		"--000000000000a1b2c3061f9e8d7c\r\n\r\nDear  Piet,\r\nthanks.\r\n--000000000000a1b2c3061f9e8d7c--\r\n"
}

func randomText(n int) string {
	r, text := rand.New(rand.NewPCG(uint64(n), 0)), make([]byte, n)
	for i := range text {
		text[i] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+/"[r.IntN(64)]
	}
	return string(text)
}

func newTestSummarizer(structure string) *Summarizer {
	return NewSummarizer(func(r io.Reader) (Structure, error) {
		_, err := io.Copy(io.Discard, r)
		return Structure{structure, structure}, err
	})
}

func summarize(t *testing.T, s *Summarizer, body string, withPreview bool) []byte {
	t.Helper()
	stored, err := s.Summarize(strings.NewReader(body), withPreview)
	if err != nil || len(stored) > MaxBytes {
		t.Fatalf("%d bytes, %v", len(stored), err)
	}
	return stored
}

func TestATypicalSummaryIsSmall(t *testing.T) {
	const structure = `(("text" "plain" ("charset" "UTF-8") NIL NIL "7bit" 412 12 NIL NIL NIL NIL)("text" "html" ("charset" "UTF-8") NIL NIL ` +
		`"quoted-printable" 2210 31 NIL NIL NIL NIL) "alternative" ("boundary" "000000000000a1b2c3061f9e8d7c") NIL NIL NIL)`
	stored := summarize(t, newTestSummarizer(structure), typicalMessage(), false)
	if t.Logf("%d bytes", len(stored)); len(stored) > 350 {
		t.Error("the summary is too large")
	}
	s := parse(stored, &spool.Message{})
	if got, _ := s.Structure(); got.Extended != structure || !s.Covers("SUBJECT", "References", "X-Absent") || s.Covers("dkim-signature") || s.hasPreview {
		t.Errorf("%+v", s)
	}
}

// Stored summaries outlive the build that wrote them.
func TestTheFormatIsStable(t *testing.T) {
	const stored = "\x01bdNX\x13&\x80\x96\b51\x04\x18\x93\"\xfc\xb0\xb8\v\xc5\xe5\x89$\x042/\x17 \x00\x00\xff\xff"
	want := Summary{header: "MIME-Version: 1.0\r\nSubject: Re: a\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n", omitted: hashName("received"),
		structure: Structure{`("text" "plain")`, `("text" "plain")`}, preview: "b", hasPreview: true}
	if got := parse([]byte(stored), &spool.Message{}); got == nil || *got != want {
		t.Errorf("%+v; this build writes %q", got, summarize(t, newTestSummarizer(want.structure.Body), received+want.header+"b", true))
	}
	if parse([]byte("\x02"+stored[1:]), &spool.Message{}) != nil {
		t.Error("an unknown version is used")
	}
}

func TestWhatASummaryCannotAnswerIsLeftToTheBody(t *testing.T) {
	for _, c := range []struct {
		name, body, structure string
		m                     spool.Message
		covered, uncovered    string
		hasStructure          bool
	}{
		{name: "long field", body: "To: " + randomText(9000) + "\r\nSubject: a\r\n\r\n", covered: "subject", uncovered: "to", hasStructure: true},
		{name: "long structure", body: "To: " + randomText(900) + "\r\n\r\n", structure: randomText(9000), covered: "to"},
		{name: "long MIME field", body: "Content-Type: " + randomText(9000) + "\r\n\r\n", covered: "to", uncovered: "content-type"},
		{name: "replaced MIME field", body: "Subject: a\r\n\r\n", m: spool.Message{PrependHeaders: "Content-Type: text/html\r\n"}, covered: "subject"},
		{name: "Unicode folding", body: "Sky: a\r\n\r\n", covered: "to", uncovered: "ſky", hasStructure: true},
		{name: "skip into the text", body: "Subject: a\r\n\r\ntext", m: spool.Message{PrependHeaders: "A: b\r\n", SkipBytes: 15}, uncovered: "subject"},
		{name: "prepended blank line", body: "Subject: a\r\n\r\n", m: spool.Message{PrependHeaders: "A: b\r\n\r\n"}, uncovered: "subject"},
		{name: "malformed line", body: "Subject: a\r\nno field\r\n\r\n", uncovered: "subject"},
		{name: "oversized header", body: "X: " + strings.Repeat("x", maxHeaderBytes) + "\r\nSubject: a\r\n\r\n", uncovered: "subject"},
		{name: "too many fields", body: strings.Repeat("X: x\r\n", maxFields) + "Subject: a\r\n\r\n", uncovered: "subject"},
	} {
		s := parse(summarize(t, newTestSummarizer("("+c.structure+")"), c.body, false), &c.m)
		if _, ok := s.Structure(); ok != c.hasStructure || c.covered != "" && !s.Covers(c.covered) || s.Covers(c.uncovered) {
			t.Errorf("%s: %.300s", c.name, fmt.Sprintf("%+v", s))
		}
	}
}

func TestAReadErrorGivesNoSummary(t *testing.T) {
	failure, body, s := errors.New("disk error"), typicalMessage(), newTestSummarizer("()")
	for n := range len(body) {
		if stored, err := s.Summarize(io.MultiReader(strings.NewReader(body[:n]), iotest.ErrReader(failure)), n%2 == 0); stored != nil || err != failure {
			t.Fatalf("after %d bytes: %d bytes, %v", n, len(stored), err)
		}
	}
}

// The first lines of the body are replaced, as for a queue ID or a subject tag.
func FuzzSummaryEqualsBody(f *testing.F) {
	for lines := range uint8(14) {
		f.Add(typicalMessage(), lines)
	}
	f.Add("Subject : a\n \n b\nX: y\n\n", uint8(1))
	f.Add("To: a\r\nX: y\r\nTo: b", uint8(0))
	summarizer := newTestSummarizer("()")
	f.Fuzz(func(t *testing.T, body string, lines uint8) {
		parse([]byte("\x01"+body), &spool.Message{})
		all := strings.SplitAfter(body, "\n")
		skipped := strings.Join(all[:min(int(lines), len(all)-1)], "")
		m := spool.Message{PrependHeaders: "X-Filter: yes\r\n" + strings.Replace(skipped, "Subject:", "Subject: [SPAM]", 1), SkipBytes: int64(len(skipped))}
		s := parse(summarize(t, summarizer, body, true), &m)
		if s == nil {
			if body == typicalMessage() && lines < 14 {
				t.Fatal("no summary")
			}
			return
		}
		whole := mimeparse.Open(strings.NewReader(m.PrependHeaders+body[m.SkipBytes:]), mimeparse.Primary)
		for _, field := range slices.Concat(whole.Header, s.parseHeader()) {
			if got, want := s.parseHeader().All(field.Name), whole.Header.All(field.Name); s.Covers(field.Name) && !slices.Equal(got, want) {
				t.Errorf("%s: %q, want %q", field.Name, got, want)
			}
		}
		if want := readPreview(whole); s.hasPreview && s.preview != want {
			t.Errorf("preview %q, want %q", s.preview, want)
		}
	})
}
