package scanner

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
)

// cannedNet is a network whose connections discard writes and return a fixed response.
type cannedNet struct{ response []byte }

var _ host.Net = cannedNet{}

func (n cannedNet) Listen(string, string) (net.Listener, error) { panic("unexpected call to Listen") }
func (n cannedNet) ListenPacket(string, string) (net.PacketConn, error) {
	panic("unexpected call to ListenPacket")
}
func (n cannedNet) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	return &cannedConn{Reader: bytes.NewReader(n.response)}, nil
}

type cannedConn struct {
	io.Reader
	net.Conn
}

func (c *cannedConn) Read(m []byte) (int, error)  { return c.Reader.Read(m) }
func (c *cannedConn) Write(m []byte) (int, error) { return len(m), nil }
func (c *cannedConn) Close() error                { return nil }

// checkInvariants checks the properties that every Result must have, regardless of the scanner's response.
func checkInvariants(t *testing.T, r Result) {
	t.Helper()
	if (r.Action == Defer) != r.Reply.Temporary() || (r.Action == Reject) != r.Reply.Permanent() {
		t.Errorf("%s with the reply %s", r.Action, r.Reply)
	}
	for _, s := range []string{r.Reply.Text, r.Virus, r.Heuristic, r.Subject, r.FailureText} {
		if strings.ContainsAny(s, "\r\n\x00") || len(s) > 2*maxTextLen {
			t.Errorf("%q is not safe to report", s)
		}
	}
	for _, f := range r.Headers {
		h := newHeaderReader(strings.NewReader(f.String() + "\r\nbody"))
		name, _, ok := h.next()
		if _, _, more := h.next(); !ok || more || name != f.Name {
			t.Errorf("%q is not one field", f.String())
		}
		if rest, _ := io.ReadAll(h.body()); string(rest) != "body" {
			t.Errorf("%q ends the header", f.String())
		}
	}
	if len(r.Headers) > maxHeaders || len(r.Reasons) > maxReasons || len(r.Ignored) > maxIgnored+1 {
		t.Error("too much is taken over")
	}
}

// scanCanned scans a message with a scanner that sends a fixed response, and checks the result.
func scanCanned(t *testing.T, c Config, response []byte) {
	m := NewManager(cannedNet{response}, slog.New(slog.DiscardHandler), metric.New())
	if err := m.SetConfig(c); err != nil {
		t.Fatal(err)
	}
	checkInvariants(t, m.Scanners()[0].Scan(t.Context(), testEnvelope(), newMessage(testMessage)))
}

func FuzzMilterAnswers(f *testing.F) {
	hello := "\x00\x00\x00\x0dO\x00\x00\x00\x06\x00\x00\x01\xff\x00\x0f\xf0\x80" // negotiates a single response at the end
	for _, s := range []string{
		"\x00\x00\x00\x01c", "\x00\x00\x00\x0fy550 5.7.1 no\r\n\x00", "\x00\x00\x00\x07hX\x00y\n\x00\x00", "\x00\x00\x00\x04qno\x00\x00\x00\x00\x01a",
		"\x00\x00\x00\x0ai\x00\x00\x00\x01A\x00b\x00\x00\x00\x00\x01a", "\x00\x00\x00\x00", "\x00\x00\x00\x02b\x00\x00\x00\x00\x01t",
	} {
		f.Add([]byte(hello + s))
	}
	c := milterConfig(f, "127.0.0.1:1")
	f.Fuzz(func(t *testing.T, response []byte) { scanCanned(t, c, response) })
}

func FuzzClamdAnswers(f *testing.F) {
	for _, s := range []string{"stream: OK\x00", "stream: A.B FOUND\x00", "INSTREAM size limit exceeded. ERROR\x00", "stream: Heuristics.\r\n FOUND\x00"} {
		f.Add([]byte(s))
	}
	c := clamdConfig(f, "127.0.0.1:1")
	f.Fuzz(func(t *testing.T, response []byte) { scanCanned(t, c, response) })
}

func FuzzRspamdAnswers(f *testing.F) {
	for _, s := range []string{cleanResponse, `{"action":"reject","score":1e9,"messages":{"smtp_message":"5.7.1 a\r\nb"},"symbols":{"A":{"score":1,"options":["x"]}}}`,
		`{"action":"rewrite subject","score":1,"subject":"\u0000\n","milter":{"add_headers":{"A":"b\n\nc","B":[{"value":"x","order":1}]},"remove_headers":{"To":1}}}`} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, response []byte) {
		if r, err := parseRspamdResponse(response, newMessage(testMessage)); err == nil {
			checkInvariants(t, r)
		}
	})
}

// FuzzHeader checks that the parsed fields and body account for the whole message, apart from white space and
// truncation.
func FuzzHeader(f *testing.F) {
	for _, s := range []string{testMessage, "", "\r\n", "A:b", "A:b\n c\n\n", "From x\r\nA: b\r\n\r\n", "A : b\r\n\r\n\r\n", strings.Repeat("A", 1100) + ": b\r\n", ":\r\n", " A: b\r\n"} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		h := newHeaderReader(bytes.NewReader(text))
		rest := text
		for {
			name, value, ok := h.next()
			if !ok {
				break
			}
			if !isHeaderName(name) || len(value) > maxFieldValue || strings.HasSuffix(value, "\n") {
				t.Fatalf("the field %q: %q", name, value)
			}
			if !bytes.HasPrefix(rest, []byte(name)) {
				t.Fatalf("header %q is not at %.40q", name, rest)
			}
			// The field ends at the first line that is not a continuation line.
			for first := true; len(rest) > 0 && (first || rest[0] == ' ' || rest[0] == '\t'); first = false {
				_, rest, _ = bytes.Cut(rest, []byte("\n"))
			}
		}
		body, err := io.ReadAll(h.body())
		if err != nil {
			t.Fatal(err)
		}
		if line, after, _ := bytes.Cut(rest, []byte("\n")); len(bytes.Trim(line, "\r")) == 0 {
			rest = after
		}
		if !bytes.Equal(body, rest) {
			t.Fatalf("the body is %.40q; want %.40q", body, rest)
		}
	})
}
