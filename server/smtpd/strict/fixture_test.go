package strict

import (
	"fmt"
	"io"
	"log"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/emersion/go-smtp"
	"go.uber.org/goleak"

	"bsmtpd/mail"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// storedMessage is a message that the backend accepted.
type storedMessage struct{ from, to, body string }

// fixture is a go-smtp server whose backend records messages. Connections are wrapped in a Conn unless bare is set.
type fixture struct {
	NopHooks
	cfg      Config
	pool     BufferPool
	bare     bool
	srv      *smtp.Server
	listener *chanListener

	mu         sync.Mutex // guards the fields below
	messages   []storedMessage
	rejections []mail.Reply
	causes     []Cause
	handshakes []error
	panics     []any
	responses  map[string]Response
}

func newFixture(t testing.TB) *fixture {
	fx := &fixture{cfg: Config{Hostname: "mx.example", MaxMessage: 64 << 10, MaxLine: 100, MaxCommand: 1000, RejectBareLineEndings: true,
		ReplyOverrides: map[string]string{"502 5.5.1 Missing RCPT TO command.": "503 5.5.1 no valid recipients"}},
		listener: &chanListener{queue: make(chan net.Conn), done: make(chan struct{})}}
	fx.srv = newServer(fx)
	served := make(chan struct{})
	go func() {
		defer close(served)
		fx.srv.Serve(fx.listener)
	}()
	if t != nil {
		t.Cleanup(func() {
			fx.srv.Close()
			<-served
		})
	}
	return fx
}

func newServer(b smtp.Backend) *smtp.Server {
	s := smtp.NewServer(b)
	s.Domain, s.MaxLineLength = "mx.example", 0
	s.EnableSMTPUTF8, s.EnableDSN = true, true
	s.ErrorLog = log.New(io.Discard, "", 0)
	return s
}

// chanListener is a net.Listener that accepts connections from a channel.
type chanListener struct {
	queue chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func (l *chanListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *chanListener) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

func (l *chanListener) Addr() net.Addr { return &net.TCPAddr{} }

// serve passes a connection to the server.
func (fx *fixture) serve(raw net.Conn) *Conn {
	if fx.bare {
		fx.listener.queue <- raw
		return nil
	}
	c := New(raw, &fx.cfg, &fx.pool, fx)
	fx.listener.queue <- c
	return c
}

// session is the backend of one connection.
type session struct {
	fx       *fixture
	conn     *Conn // nil if the fixture is bare
	from, to string
}

func (fx *fixture) NewSession(c *smtp.Conn) (smtp.Session, error) {
	s := &session{fx: fx}
	s.conn, _ = c.Conn().(*Conn)
	return s, nil
}

func (s *session) Reset()        { s.from, s.to = "", "" }
func (s *session) Logout() error { return nil }

func (s *session) Mail(from string, _ *smtp.MailOptions) error {
	s.from = from
	if s.conn != nil {
		s.from = string(s.conn.Path())
	}
	return nil
}

func (s *session) Rcpt(to string, _ *smtp.RcptOptions) error {
	if s.conn != nil {
		to = string(s.conn.Path())
	}
	switch {
	case strings.HasPrefix(to, "panic"):
		panic("a bug in the backend")
	case strings.HasPrefix(to, "no"):
		return &smtp.SMTPError{Code: 550, EnhancedCode: smtp.EnhancedCode{5, 1, 1}, Message: "no such mailbox"}
	case strings.HasPrefix(to, "odd"):
		return &smtp.SMTPError{Code: 451, EnhancedCode: smtp.EnhancedCode{4, 3, 0}, Message: "\u00e9 \x00\r250 no\n" + to}
	case strings.HasPrefix(to, "busy"):
		return &smtp.SMTPError{Code: 421, EnhancedCode: smtp.EnhancedCode{4, 3, 2}, Message: "not now"}
	}
	s.to = to
	return nil
}

func (s *session) Data(r io.Reader) error {
	switch {
	case strings.HasPrefix(s.to, "early"):
		return &smtp.SMTPError{Code: 452, EnhancedCode: smtp.EnhancedCode{4, 3, 1}, Message: "no room"}
	case strings.HasPrefix(s.to, "rash"):
		return nil
	case strings.HasPrefix(s.to, "half"):
		io.ReadFull(s.conn.Body(), make([]byte, 3))
		return &smtp.SMTPError{Code: 452, EnhancedCode: smtp.EnhancedCode{4, 3, 1}, Message: "no room\nfor more"}
	case strings.HasPrefix(s.to, "boom"):
		panic("a bug in the backend")
	}
	if s.conn != nil && s.to != "wrong@e.example" {
		r = s.conn.Body()
	}
	b, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	s.fx.mu.Lock()
	defer s.fx.mu.Unlock()
	s.fx.messages = append(s.fx.messages, storedMessage{s.from, s.to, string(b)})
	return nil
}

func (fx *fixture) Command(verb string, _ []byte) (Response, bool) {
	a, ok := fx.responses[verb]
	return a, ok
}

func (fx *fixture) Rejected(f *Fault) {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	fx.causes, fx.rejections = append(fx.causes, f.Cause), append(fx.rejections, f.Reply)
}

func (fx *fixture) Handshake(err error) {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	fx.handshakes = append(fx.handshakes, err)
}

func (fx *fixture) Panicked(v any, _ []byte) {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	fx.panics = append(fx.panics, v)
}

// bodies returns the data of the accepted messages.
func (fx *fixture) bodies() []string {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	var out []string
	for _, m := range fx.messages {
		out = append(out, m.body)
	}
	return out
}

// scriptedConn is a client connection that supplies the given pieces followed by EOF, and records the replies.
type scriptedConn struct {
	pieces []string
	output strings.Builder
	done   chan struct{}
	once   sync.Once
}

func newScriptedConn(pieces ...string) *scriptedConn {
	return &scriptedConn{pieces: slices.Clone(pieces), done: make(chan struct{})}
}

func (c *scriptedConn) Read(p []byte) (int, error) {
	for len(c.pieces) > 0 && c.pieces[0] == "" {
		c.pieces = c.pieces[1:]
	}
	if len(c.pieces) == 0 {
		return 0, io.EOF
	}
	n := copy(p, c.pieces[0])
	c.pieces[0] = c.pieces[0][n:]
	return n, nil
}

func (c *scriptedConn) Write(p []byte) (int, error) { return c.output.Write(p) }

func (c *scriptedConn) Close() error {
	c.once.Do(func() { close(c.done) })
	return nil
}

func (c *scriptedConn) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (c *scriptedConn) RemoteAddr() net.Addr             { return &net.TCPAddr{} }
func (c *scriptedConn) SetDeadline(time.Time) error      { return nil }
func (c *scriptedConn) SetReadDeadline(time.Time) error  { return nil }
func (c *scriptedConn) SetWriteDeadline(time.Time) error { return nil }

// play runs a session with the given input and returns the server's output.
func (fx *fixture) play(pieces ...string) string {
	c := newScriptedConn(pieces...)
	fx.serve(c)
	select {
	case <-c.done:
	case <-time.After(time.Minute): // generous, for a busy machine
		panic(fmt.Sprintf("the session does not end after %q", pieces))
	}
	return c.output.String()
}

// replyCodes returns the code of each reply after the greeting.
func replyCodes(replies string) []string {
	var out []string
	for line := range strings.SplitSeq(strings.TrimSuffix(replies, "\r\n"), "\r\n") {
		if len(line) > 3 && line[3] == ' ' {
			out = append(out, line[:3])
		}
	}
	return out[min(1, len(out)):]
}

const hello = "EHLO client.example\r\n"
const envelope = "MAIL FROM:<a@b.example>\r\nRCPT TO:<d@e.example>\r\n"
