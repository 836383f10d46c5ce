package smtptrace

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"unicode"

	"bsmtpd/api/wire"
)

var client = netip.MustParseAddr("192.0.2.10")

func watching(t testing.TB, b *Board, q wire.TraceQuery) *Viewer {
	t.Helper()
	w, err := ParseWant(q)
	if err != nil {
		t.Fatal(err)
	}
	v, err := b.watch(w)
	if err != nil {
		t.Fatal(err)
	}
	<-v.lines // the node is seen
	return v
}

// read gives the lines that wait.
func read(v *Viewer) string {
	var all []string
	for len(v.lines) > 0 {
		l, _ := v.Next(context.Background(), func() {})
		all = append(all, l.Mark()+" "+l.Text)
	}
	return strings.Join(all, "\n")
}

func TestASessionThatMatchesLateIsShownFromItsBeginning(t *testing.T) {
	b := New("n1")
	his := watching(t, b, wire.TraceQuery{Client: "192.0.2.0/24", Address: "@Jansen.example"})
	other := watching(t, b, wire.TraceQuery{Client: "192.0.2.11", Address: "jansen.example"})
	s := b.Incoming("smtpd", client)
	s.Replied([]byte("220 mx\r\n"))
	for range keptLines {
		s.Heard([]byte("NOOP"), false)
	}
	if s.Names("info@notjansen.example"); read(his) != "" {
		t.Error("another domain's session is shown")
	}
	s.Names("Info@jansen.example")
	s.Heard([]byte("QUIT"), false)
	got := read(his)
	if !strings.HasPrefix(got, "== from 192.0.2.10 on smtpd\nS: 220 mx\nC: NOOP") || !strings.Contains(got, "lines omitted: 1\n") || !strings.HasSuffix(got, "C: QUIT") || read(other) != "" {
		t.Errorf("he sees\n%s", got)
	}
	his.Close()
	if other.Close(); s.trace != nil {
		t.Error("lines are kept while nobody traces")
	}
	line := []byte("RCPT TO:<info@jansen.example>")
	if n := testing.AllocsPerRun(10, func() { s.Heard(line, false); s.Replied(line); s.Of("jansen"); s.Message("idle"); s.Text(4000) }); n != 0 {
		t.Errorf("%v allocations while nobody traces", n)
	}
}

func TestNeitherASecretNorItsEchoIsShown(t *testing.T) {
	b := New("n1")
	s := b.Incoming("relay", client)
	s.Heard([]byte("AUTH PLAIN s3cret"), false) // before anybody looks
	v := watching(t, b, wire.TraceQuery{Client: client.String()})
	s.Replied([]byte("501 5.5.2 s3cret is wrong\r\n"))
	for _, line := range []string{"AUTH PLAIN s3cret", "auth login s3cret", "AUTH s3cret", "AUTH\tPLAIN s3cret", "AUHT PLAIN s3cret", "AUTHPLAIN s3cret", " AUTH PLAIN s3cret",
		"s3cret", "PASS s3cret", "MAIL s3cret", "helo my s3cret", "NOOP s3cret", "VRFY s3cret", "QUITs3cret", "BDAT s3cret", "AUTH PLAINs3cret"} {
		s.Heard([]byte(line), false)
		s.Replied([]byte("500-5.5.1 s3cret\r\n500 " + line + "\r\n"))
	}
	s.Heard([]byte("HELO s3cret"), true)
	s.Replied([]byte("334 s3cret\r\n"))
	if got := read(v); strings.Contains(got, "s3cret") || !strings.Contains(got, "C: AUTH PLAIN [redacted]\nS: 500-5.5.1 [syntax error]") {
		t.Errorf("he sees\n%s", got)
	}
}

func FuzzLines(f *testing.F) {
	f.Add("EHLO \x1b[2J\u009b\u202e\xff", "@x.example")
	f.Fuzz(func(t *testing.T, line, want string) {
		ParseWant(wire.TraceQuery{Client: want})
		ParseWant(wire.TraceQuery{Address: want})
		shown, plain := command(line, false)
		for _, text := range []string{printable(shown), printable(reply(line, plain))} {
			if len(text) > 2*maxLineBytes || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
				t.Errorf("%q is shown", text)
			}
		}
	})
}

func TestWhoReadsNothingHoldsNobodyUpAndHearsWhatHeMissed(t *testing.T) {
	b := New("n1")
	v := watching(t, b, wire.TraceQuery{Account: "jansen"})
	s := b.Outgoing("account/jansen", "jansen")
	for range viewerLines + 9 {
		s.Sent("NOOP")
	}
	if got := read(v); !strings.Contains(got, "the reader is too slow: 10\n") || strings.Count(got, "NOOP") != viewerLines-1 {
		t.Errorf("%d lines, and none says that 10 are missing", strings.Count(got, "\n"))
	}
}

type answers func(*http.Request) (*http.Response, error)

func (a answers) RoundTrip(r *http.Request) (*http.Response, error) { return a(r) }

func TestNodesThatAreOlderOrAwayAreNamed(t *testing.T) {
	n := Nodes{Here: New("n1"), Others: func() []string { return []string{"old", "gone"} }, Client: &http.Client{Transport: answers(func(r *http.Request) (*http.Response, error) {
		if r.URL.Host == "gone" {
			return nil, context.DeadlineExceeded
		}
		w := httptest.NewRecorder()
		http.NotFound(w, r)
		return w.Result(), nil
	})}}
	if all := n.Live(t.Context()).Nodes; all[0].Unseen != errAway.Error() || all[1].Unseen != "" || all[2].Unseen != errOlder.Error() {
		t.Errorf("%+v", all)
	}
	v, err := n.Watch(t.Context(), Want{Account: "jansen"})
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	told := map[string]string{}
	for range 3 {
		l, _ := v.Next(t.Context(), func() {})
		told[l.Node] = l.Text
	}
	if got := fmt.Sprint(told); !strings.Contains(got, "gone:NOT tracing sessions on this node: the node is not responding") || !strings.Contains(got, "old:NOT tracing sessions on this node: the node runs an older") {
		t.Error(got)
	}
}

func TestTextThatFollowsARefusedDataIsNotShown(t *testing.T) {
	b := New("n1")
	v := watching(t, b, wire.TraceQuery{Client: client.String()})
	s := b.Incoming("smtpd", client)
	s.Heard([]byte("DATA"), false)
	s.Replied([]byte("554 5.5.1 no recipients\r\n"))
	for _, line := range []string{"Helo s3cret", "Mail from: Jan, the code is s3cret", ".", "RSET", "HELO again"} {
		s.Heard([]byte(line), false)
	}
	if got := read(v); strings.Contains(got, "s3cret") || !strings.HasSuffix(got, "C: RSET\nC: HELO again") {
		t.Errorf("he sees\n%s", got)
	}
}
