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
	"bsmtpd/mail"
	"bsmtpd/test/measure"
)

var client = netip.MustParseAddr("192.0.2.10")

func startViewer(t testing.TB, reg *Registry, q wire.TraceQuery) *Viewer {
	t.Helper()
	w, err := ParseFilter(q)
	if err != nil {
		t.Fatal(err)
	}
	v, err := reg.watch(w)
	if err != nil {
		t.Fatal(err)
	}
	<-v.lines // skip the node's status line
	return v
}

// drain returns the viewer's buffered lines.
func drain(v *Viewer) string {
	var all []string
	for len(v.lines) > 0 {
		l, _ := v.Next(context.Background(), func() {})
		all = append(all, l.Mark()+" "+l.Text)
	}
	return strings.Join(all, "\n")
}

func TestASessionThatMatchesLateIsShownFromItsBeginning(t *testing.T) {
	reg := New("n1")
	matching := startViewer(t, reg, wire.TraceQuery{Client: "192.0.2.0/24", Address: "@Jansen.example"})
	other := startViewer(t, reg, wire.TraceQuery{Client: "192.0.2.11", Address: "jansen.example"})
	s := reg.OpenInbound("smtpd", client)
	s.ReplySent([]byte("220 mx\r\n"))
	for range maxBacklog {
		s.CommandReceived([]byte("NOOP"), false)
	}
	if s.MatchAddress("info@notjansen.example"); drain(matching) != "" {
		t.Error("another domain's session is shown")
	}
	s.MatchAddress("Info@jansen.example")
	s.CommandReceived([]byte("QUIT"), false)
	got := drain(matching)
	if !strings.HasPrefix(got, "== from 192.0.2.10 on smtpd\nS: 220 mx\nC: NOOP") || !strings.Contains(got, "lines omitted: 1\n") || !strings.HasSuffix(got, "C: QUIT") || drain(other) != "" {
		t.Errorf("trace:\n%s", got)
	}
	matching.Close()
	if other.Close(); s.trace != nil {
		t.Error("lines are kept while tracing is off")
	}
	line := []byte("RCPT TO:<info@jansen.example>")
	cost := measure.Warm(t, 5, func() {
		s.CommandReceived(line, false)
		s.ReplySent(line)
		s.SetAccount("jansen")
		s.CountMessage("idle")
		s.RecordData(4000)
	})
	measure.AtMost(t, "allocations while tracing is off", cost.Allocations, 0)
}

func TestATraceOfAnAccountCoversItsUserMailboxes(t *testing.T) {
	reg := New("n1")
	reg.OwnerOf = func(login mail.Login) mail.Login { return map[mail.Login]mail.Login{"anna": "school"}[login] }
	early := reg.OpenInbound("relay", client)
	early.SetAccount("anna") // before the traces start
	for account, want := range map[string]int{"school": 3, "anna": 3, "bram": 0} {
		v := startViewer(t, reg, wire.TraceQuery{Account: account})
		late := reg.OpenInbound("relay", client)
		late.SetAccount("piet")
		late.SetAccount("anna")
		sessions := []*Session{early, late, reg.OpenOutbound("out/example.net", "anna"), reg.OpenOutbound("account/piet", "piet")}
		for _, s := range sessions {
			s.Note("marker")
		}
		if got := drain(v); strings.Count(got, "marker") != want {
			t.Errorf("trace of %s:\n%s", account, got)
		}
		v.Close()
	}
}

func TestNeitherASecretNorItsEchoIsShown(t *testing.T) {
	reg := New("n1")
	s := reg.OpenInbound("relay", client)
	s.CommandReceived([]byte("AUTH PLAIN s3cret"), false) // before the trace starts
	v := startViewer(t, reg, wire.TraceQuery{Client: client.String()})
	s.ReplySent([]byte("501 5.5.2 s3cret is wrong\r\n"))
	for _, line := range []string{"AUTH PLAIN s3cret", "auth login s3cret", "AUTH s3cret", "AUTH\tPLAIN s3cret", "AUHT PLAIN s3cret", "AUTHPLAIN s3cret", " AUTH PLAIN s3cret",
		"s3cret", "PASS s3cret", "MAIL s3cret", "helo my s3cret", "NOOP s3cret", "VRFY s3cret", "QUITs3cret", "BDAT s3cret", "AUTH PLAINs3cret"} {
		s.CommandReceived([]byte(line), false)
		s.ReplySent([]byte("500-5.5.1 s3cret\r\n500 " + line + "\r\n"))
	}
	s.CommandReceived([]byte("HELO s3cret"), true)
	s.ReplySent([]byte("334 s3cret\r\n"))
	if got := drain(v); strings.Contains(got, "s3cret") || !strings.Contains(got, "C: AUTH PLAIN [redacted]\nS: 500-5.5.1 [syntax error]") {
		t.Errorf("trace:\n%s", got)
	}
}

func FuzzLines(f *testing.F) {
	f.Add("EHLO \x1b[2J\u009b\u202e\xff", "@x.example")
	f.Fuzz(func(t *testing.T, line, want string) {
		ParseFilter(wire.TraceQuery{Client: want})
		ParseFilter(wire.TraceQuery{Address: want})
		shown, verbatim := redactCommand(line, false)
		for _, text := range []string{printable(shown), printable(redactReply(line, verbatim))} {
			if len(text) > 2*maxLineBytes || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
				t.Errorf("%q is shown", text)
			}
		}
	})
}

func TestSlowViewerDropsLinesWithoutBlocking(t *testing.T) {
	reg := New("n1")
	v := startViewer(t, reg, wire.TraceQuery{Account: "jansen"})
	s := reg.OpenOutbound("account/jansen", "jansen")
	for range maxBufferedLines + 9 {
		s.CommandSent("NOOP")
	}
	if got := drain(v); !strings.Contains(got, "the reader is too slow: 10\n") || strings.Count(got, "NOOP") != maxBufferedLines-1 {
		t.Errorf("%d lines, and none says that 10 are missing", strings.Count(got, "\n"))
	}
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestOlderAndUnreachableNodesAreReported(t *testing.T) {
	n := Cluster{Local: New("n1"), Peers: func() []string { return []string{"old", "gone"} }, Client: &http.Client{Transport: roundTripFunc(func(r *http.Request) (*http.Response, error) {
		if r.URL.Host == "gone" {
			return nil, context.DeadlineExceeded
		}
		w := httptest.NewRecorder()
		http.NotFound(w, r)
		return w.Result(), nil
	})}}
	if all := n.Live(t.Context()).Nodes; all[0].Unseen != errUnreachable.Error() || all[1].Unseen != "" || all[2].Unseen != "the node runs an older build" {
		t.Errorf("%+v", all)
	}
	v, err := n.Watch(t.Context(), Filter{Account: "jansen"})
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	statuses := map[string]string{}
	for range 3 {
		l, _ := v.Next(t.Context(), func() {})
		statuses[l.Node] = l.Text
	}
	if got := fmt.Sprint(statuses); !strings.Contains(got, "gone:NOT tracing sessions on this node: the node is not responding") || !strings.Contains(got, "old:NOT tracing sessions on this node: the node runs an older") {
		t.Error(got)
	}
}

func TestBodyAfterRejectedDataIsRedacted(t *testing.T) {
	reg := New("n1")
	v := startViewer(t, reg, wire.TraceQuery{Client: client.String()})
	s := reg.OpenInbound("smtpd", client)
	s.CommandReceived([]byte("DATA"), false)
	s.ReplySent([]byte("554 5.5.1 no recipients\r\n"))
	for _, line := range []string{"Helo s3cret", "Mail from: Jan, the code is s3cret", ".", "RSET", "HELO again"} {
		s.CommandReceived([]byte(line), false)
	}
	if got := drain(v); strings.Contains(got, "s3cret") || !strings.HasSuffix(got, "C: RSET\nC: HELO again") {
		t.Errorf("trace:\n%s", got)
	}
}

func TestTransfersOfOneQueueAreReadFromAnotherNode(t *testing.T) {
	remote := New("n2")
	for range maxLiveSessions {
		remote.OpenOutbound("account/bakker", "bakker").RecordTransfer(1, 1, 2)
	}
	s := remote.OpenOutbound("account/jansen", "jansen")
	s.RecordTransfer(2, 30, 100)
	transport := roundTripFunc(func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		remote.Handlers()["GET "+r.URL.Path].ServeHTTP(w, r)
		return w.Result(), nil
	})
	c := Cluster{Local: New("n1"), Peers: func() []string { return []string{"n2"} }, Client: &http.Client{Transport: transport}}
	if got := c.Transfers(t.Context(), "n2", "account/jansen"); len(got) != 1 || got[0].Sent != 30 {
		t.Errorf("got %d transfers, want one with 30 bytes sent", len(got))
	}
	s.CountMessage("sending mail")
	if got := c.Transfers(t.Context(), "n2", "account/jansen"); len(got) != 0 {
		t.Errorf("got %d transfers after the next message began", len(got))
	}
}
