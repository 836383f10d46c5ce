// Package pop3 hands out customers' mail by POP3 (RFC 1939, with CAPA of RFC 2449, STLS of RFC 2595,
// AUTH of RFC 5034 and the codes of RFC 3206).
//
// A session reads commands (session.go), lets a customer in (login.go), and then has a mailbox.Lease
// (mail.go). Nothing leaves before QUIT.
package pop3

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
	"unicode"

	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
)

// Bounds of a session.
const (
	maxLine     = 4 << 10          // of a command; RFC 2449 asks for 255, and SASL for more
	loginWithin = time.Minute      // from the connection on
	idleLimit   = 10 * time.Minute // the least that RFC 1939 section 3 allows
	writeLimit  = 10 * time.Minute // for one piece of an answer: a modem takes ten seconds
	maxMistakes = 20               // commands in a row that make no sense
	maxLogins   = 3                // that fail

	// holdLimit ends a session that keeps mail from being pushed, and does nothing with it.
	holdLimit = 30 * time.Minute
)

// Protocol is POP3, for a mailbox.Listener.
type Protocol struct{}

var _ mailbox.Protocol = Protocol{}

// BusyResponse implements mailbox.Protocol.
func (Protocol) BusyResponse() string {
	return "-ERR [SYS/TEMP] too many connections; try again in a minute\r\n"
}

// session is one connection. It belongs to one goroutine.
type session struct {
	ctx    context.Context
	conn   *mailbox.Conn
	wire   net.Conn // conn, or TLS over it
	r      *bufio.Reader
	w      *mailbox.PooledWriter
	secure bool
	until  time.Time // it ends then, however busy it is

	user     string // of USER
	logins   int
	mistakes int

	drop // once he has logged in
}

// errOver ends a session that has said all.
var errOver = errors.New("session ended")

// Serve implements mailbox.Protocol.
func (Protocol) Serve(ctx context.Context, c *mailbox.Conn) {
	s := &session{ctx: ctx, conn: c, wire: c, until: time.Now().Add(loginWithin)}
	s.r, s.w = bufio.NewReaderSize(reader{s}, maxLine), c.Service().Buffers().NewWriter(writer{s})
	if c.ImplicitTLS && s.shakeHands() != nil {
		return
	}
	err := s.ok("%s POP3 ready", c.Service().Hostname())
	defer func() { s.leave(err) }()
	for err == nil {
		var line string
		if line, err = s.line(); err == nil {
			err = s.command(line)
		}
	}
	if s.w.Flush() == nil && s.secure {
		s.wire.Close() // OpenSSL takes an end without TLS's own for an attack
	}
}

// reader sends what was answered before it waits: commands may come many at a time (RFC 2449 section 6.6).
type reader struct{ *session }

func (r reader) Read(p []byte) (int, error) {
	if err := r.w.Flush(); err != nil {
		return 0, err
	}
	deadline := time.Now().Add(idleLimit)
	if r.until.Before(deadline) {
		deadline = r.until
	}
	r.wire.SetReadDeadline(deadline)
	if err := r.ctx.Err(); err != nil { // it may have ended before that
		return 0, err
	}
	return r.wire.Read(p)
}

// writer waits for a slow line as long as that takes something.
type writer struct{ *session }

func (w writer) Write(p []byte) (int, error) {
	w.wire.SetWriteDeadline(time.Now().Add(writeLimit))
	n, err := w.wire.Write(p)
	if w.loan != nil && n > 0 {
		w.loan.Touch()
	}
	return n, err
}

// line reads one, without its end. One that the connection's end has cut off is none.
func (s *session) line() (string, error) {
	line, err := s.r.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		s.no("", "line exceeds %d bytes", maxLine)
	}
	if err != nil {
		return "", err
	}
	return strings.TrimSuffix(string(line[:len(line)-1]), "\r"), nil
}

// command does one. An error ends the session.
func (s *session) command(line string) error {
	verb, arg, _ := strings.Cut(line, " ")
	switch verb = strings.ToUpper(verb); {
	case verb == "CAPA":
		return s.capabilities()
	case s.loan == nil:
		return s.beforeLogin(verb, arg)
	}
	s.loan.Touch()
	return s.afterLogin(verb, strings.Fields(arg))
}

func (s *session) capabilities() error {
	s.ok("capability list follows")
	s.w.WriteString("TOP\r\nUIDL\r\nPIPELINING\r\nRESP-CODES\r\nAUTH-RESP-CODE\r\nEXPIRE NEVER\r\n")
	if s.private() {
		fmt.Fprintf(s.w, "USER\r\nSASL %s\r\n", strings.Join(s.conn.Mechanisms(), " "))
	}
	if s.conn.TLS != nil && !s.secure && s.loan == nil {
		s.w.WriteString("STLS\r\n")
	}
	return s.end()
}

func (s *session) shakeHands() error {
	t, err := s.conn.StartTLS(s.ctx, s.until)
	if err != nil {
		return err
	}
	s.wire, s.secure = t, true
	return nil
}

func (s *session) ok(format string, args ...any) error {
	s.mistakes = 0
	_, err := fmt.Fprintf(s.w, "+OK "+format+"\r\n", args...)
	return err
}

// end ends an answer of many lines.
func (s *session) end() error {
	_, err := s.w.WriteString(".\r\n")
	return err
}

// no refuses, with a code of RFC 2449 section 8 or without.
func (s *session) no(code, format string, args ...any) error {
	if code != "" {
		code = "[" + code + "] "
	}
	words := strings.Map(func(r rune) rune {
		if r > unicode.MaxASCII || unicode.IsControl(r) {
			return '?'
		}
		return r
	}, fmt.Sprintf(format, args...))
	_, err := fmt.Fprintf(s.w, "-ERR %s%.400s\r\n", code, words)
	return err
}

// mistake refuses what makes no sense, and ends a session that has nothing else.
func (s *session) mistake(format string, args ...any) error {
	if s.mistakes++; s.mistakes >= maxMistakes {
		s.no("", "too many invalid POP3 commands")
		return errors.New("too many invalid commands")
	}
	return s.no("", format, args...)
}

// failed refuses for an error. Programs ask their user for another password at AUTH alone.
func (s *session) failed(err error) error {
	words, ours := mailbox.ClientText(err)
	if ours {
		s.conn.Log.Warn("POP3 command failed", "account", s.account(), "error", err)
	}
	code := "SYS/TEMP"
	switch mail.KindOf(err) {
	case mail.Denied:
		code = "AUTH"
	case mail.Exists:
		code = "IN-USE"
	case mail.Broken:
		code = "SYS/PERM"
	case mail.Invalid, mail.NotFound:
		code = ""
	}
	return s.no(code, "%s", words)
}
