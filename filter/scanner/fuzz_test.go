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

// deaf is a network in which everybody says the same, whatever he hears.
type deaf struct{ says []byte }

var _ host.Net = deaf{}

func (d deaf) Listen(string, string) (net.Listener, error)         { panic("nobody listens here") }
func (d deaf) ListenPacket(string, string) (net.PacketConn, error) { panic("nobody listens here") }
func (d deaf) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	return &deafConn{Reader: bytes.NewReader(d.says)}, nil
}

type deafConn struct {
	io.Reader
	net.Conn
}

func (c *deafConn) Read(p []byte) (int, error)  { return c.Reader.Read(p) }
func (c *deafConn) Write(p []byte) (int, error) { return len(p), nil }
func (c *deafConn) Close() error                { return nil }

// sound checks what holds for each result, whatever an engine says.
func sound(t *testing.T, r Result) {
	t.Helper()
	if (r.Action == Defer) != r.Reply.Temporary() || (r.Action == Reject) != r.Reply.Permanent() {
		t.Errorf("%s with the reply %s", r.Action, r.Reply)
	}
	for _, s := range []string{r.Reply.Text, r.Virus, r.Opinion, r.Subject, r.Why} {
		if strings.ContainsAny(s, "\r\n\x00") || len(s) > 2*maxWords {
			t.Errorf("%q is not fit to be told", s)
		}
	}
	for _, f := range r.Fields {
		h := newHeader(strings.NewReader(f.String() + "\r\nbody"))
		name, _, ok := h.next()
		if _, _, more := h.next(); !ok || more || name != f.Name {
			t.Errorf("%q is not one field", f.String())
		}
		if rest, _ := io.ReadAll(h.body()); string(rest) != "body" {
			t.Errorf("%q ends the header", f.String())
		}
	}
	if len(r.Fields) > maxFields || len(r.Reasons) > maxReasons || len(r.Ignored) > maxIgnored+1 {
		t.Error("too much is taken over")
	}
}

// listen asks an engine that says the same to everything.
func listen(t *testing.T, c Config, says []byte) {
	p := NewPanel(deaf{says}, slog.New(slog.DiscardHandler), metric.New())
	if err := p.SetConfig(c); err != nil {
		t.Fatal(err)
	}
	sound(t, p.Engines()[0].Ask(t.Context(), visit(), message(letter)))
}

func FuzzMilterAnswers(f *testing.F) {
	hello := "\x00\x00\x00\x0dO\x00\x00\x00\x06\x00\x00\x01\xff\x00\x0f\xf0\x80" // answers at the end only
	for _, s := range []string{
		"\x00\x00\x00\x01c", "\x00\x00\x00\x0fy550 5.7.1 no\r\n\x00", "\x00\x00\x00\x07hX\x00y\n\x00\x00", "\x00\x00\x00\x04qno\x00\x00\x00\x00\x01a",
		"\x00\x00\x00\x0ai\x00\x00\x00\x01A\x00b\x00\x00\x00\x00\x01a", "\x00\x00\x00\x00", "\x00\x00\x00\x02b\x00\x00\x00\x00\x01t",
	} {
		f.Add([]byte(hello + s))
	}
	c := milterAt(f, "127.0.0.1:1")
	f.Fuzz(func(t *testing.T, says []byte) { listen(t, c, says) })
}

func FuzzClamdAnswers(f *testing.F) {
	for _, s := range []string{"stream: OK\x00", "stream: A.B FOUND\x00", "INSTREAM size limit exceeded. ERROR\x00", "stream: Heuristics.\r\n FOUND\x00"} {
		f.Add([]byte(s))
	}
	c := clamdAt(f, "127.0.0.1:1")
	f.Fuzz(func(t *testing.T, says []byte) { listen(t, c, says) })
}

func FuzzRspamdAnswers(f *testing.F) {
	for _, s := range []string{clearly, `{"action":"reject","score":1e9,"messages":{"smtp_message":"5.7.1 a\r\nb"},"symbols":{"A":{"score":1,"options":["x"]}}}`,
		`{"action":"rewrite subject","score":1,"subject":"\u0000\n","milter":{"add_headers":{"A":"b\n\nc","B":[{"value":"x","order":1}]},"remove_headers":{"To":1}}}`} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, says []byte) {
		if r, err := readRspamd(says, message(letter)); err == nil {
			sound(t, r)
		}
	})
}

// FuzzHeader: the fields and the body are the message, but for white space and what is cut.
func FuzzHeader(f *testing.F) {
	for _, s := range []string{letter, "", "\r\n", "A:b", "A:b\n c\n\n", "From x\r\nA: b\r\n\r\n", "A : b\r\n\r\n\r\n", strings.Repeat("A", 1100) + ": b\r\n", ":\r\n", " A: b\r\n"} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		h := newHeader(bytes.NewReader(text))
		rest := text
		for {
			name, value, ok := h.next()
			if !ok {
				break
			}
			if !isName(name) || len(value) > maxFieldValue || strings.HasSuffix(value, "\n") {
				t.Fatalf("the field %q: %q", name, value)
			}
			if !bytes.HasPrefix(rest, []byte(name)) {
				t.Fatalf("the field %q does not stand at %.40q", name, rest)
			}
			// It ends where the first line begins that does not continue it.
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
