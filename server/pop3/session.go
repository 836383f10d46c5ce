// Package pop3 hands out customers' mail by POP3 (RFC 1939, with CAPA of RFC 2449, STLS of RFC 2595,
// AUTH of RFC 5034 and the codes of RFC 3206).
//
// A session reads commands (session.go), lets a customer in (login.go), and then has a mailbox.Lease
// (maildrop.go). Nothing leaves before QUIT.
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
	maxLineBytes     = 4 << 10          // of a command; RFC 2449 asks for 255, and SASL for more
	loginTimeout     = time.Minute      // from the connection on
	idleTimeout      = 10 * time.Minute // the least that RFC 1939 section 3 allows
	writeTimeout     = 10 * time.Minute // for one piece of an answer: a modem takes ten seconds
	maxBadCommands   = 20               // commands in a row that make no sense
	maxLoginFailures = 3                // that fail

	// progressTimeout ends a session that keeps mail from being pushed, and does nothing with it.
	progressTimeout = 30 * time.Minute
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
	ctx      context.Context
	conn     *mailbox.Conn
	netConn  net.Conn // conn, or TLS over it
	r        *bufio.Reader
	w        *mailbox.PooledWriter
	secure   bool
	deadline time.Time // it ends then, however busy it is

	user          string // of USER
	loginFailures int
	badCommands   int

	maildrop // once he has logged in
}

// errSessionEnded ends a session that has said all.
var errSessionEnded = errors.New("session ended")

// Serve implements mailbox.Protocol.
func (Protocol) Serve(ctx context.Context, c *mailbox.Conn) {
	s := &session{ctx: ctx, conn: c, netConn: c, deadline: time.Now().Add(loginTimeout)}
	s.r, s.w = bufio.NewReaderSize(flushingReader{s}, maxLineBytes), c.Service().Buffers().NewWriter(deadlineWriter{s})
	if c.ImplicitTLS && s.handshake() != nil {
		return
	}
	err := s.replyOK("%s POP3 ready", c.Service().Hostname())
	defer func() { s.finish(err) }()
	for err == nil {
		var line string
		if line, err = s.readLine(); err == nil {
			err = s.handleCommand(line)
		}
	}
	if s.w.Flush() == nil && s.secure {
		s.netConn.Close() // OpenSSL takes an end without TLS's own for an attack
	}
}

// flushingReader sends what was answered before it waits: commands may come many at a time (RFC 2449 section 6.6).
type flushingReader struct{ *session }

func (r flushingReader) Read(p []byte) (int, error) {
	if err := r.w.Flush(); err != nil {
		return 0, err
	}
	deadline := time.Now().Add(idleTimeout)
	if r.deadline.Before(deadline) {
		deadline = r.deadline
	}
	r.netConn.SetReadDeadline(deadline)
	if err := r.ctx.Err(); err != nil { // it may have ended before that
		return 0, err
	}
	return r.netConn.Read(p)
}

// deadlineWriter waits for a slow line as long as that takes something.
type deadlineWriter struct{ *session }

func (w deadlineWriter) Write(p []byte) (int, error) {
	w.netConn.SetWriteDeadline(time.Now().Add(writeTimeout))
	n, err := w.netConn.Write(p)
	if w.lease != nil && n > 0 {
		w.lease.Touch()
	}
	return n, err
}

// readLine reads one, without its end. One that the connection's end has cut off is none.
func (s *session) readLine() (string, error) {
	line, err := s.r.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		s.replyErr("", "line exceeds %d bytes", maxLineBytes)
	}
	if err != nil {
		return "", err
	}
	return strings.TrimSuffix(string(line[:len(line)-1]), "\r"), nil
}

// handleCommand does one. An error ends the session.
func (s *session) handleCommand(line string) error {
	verb, arg, _ := strings.Cut(line, " ")
	switch verb = strings.ToUpper(verb); {
	case verb == "CAPA":
		return s.capabilities()
	case s.lease == nil:
		return s.handleAuthorization(verb, arg)
	}
	s.lease.Touch()
	return s.handleTransaction(verb, strings.Fields(arg))
}

func (s *session) capabilities() error {
	s.replyOK("capability list follows")
	s.w.WriteString("TOP\r\nUIDL\r\nPIPELINING\r\nRESP-CODES\r\nAUTH-RESP-CODE\r\nEXPIRE NEVER\r\n")
	if s.canAuthenticate() {
		fmt.Fprintf(s.w, "USER\r\nSASL %s\r\n", strings.Join(s.conn.Mechanisms(), " "))
	}
	if s.conn.TLS != nil && !s.secure && s.lease == nil {
		s.w.WriteString("STLS\r\n")
	}
	return s.endMultiline()
}

func (s *session) handshake() error {
	t, err := s.conn.StartTLS(s.ctx, s.deadline)
	if err != nil {
		return err
	}
	s.netConn, s.secure = t, true
	return nil
}

func (s *session) replyOK(format string, args ...any) error {
	s.badCommands = 0
	_, err := fmt.Fprintf(s.w, "+OK "+format+"\r\n", args...)
	return err
}

// endMultiline ends an answer of many lines.
func (s *session) endMultiline() error {
	_, err := s.w.WriteString(".\r\n")
	return err
}

// replyErr refuses, with a code of RFC 2449 section 8 or without.
func (s *session) replyErr(code, format string, args ...any) error {
	if code != "" {
		code = "[" + code + "] "
	}
	msg := strings.Map(func(r rune) rune {
		if r > unicode.MaxASCII || unicode.IsControl(r) {
			return '?'
		}
		return r
	}, fmt.Sprintf(format, args...))
	_, err := fmt.Fprintf(s.w, "-ERR %s%.400s\r\n", code, msg)
	return err
}

// badCommand refuses what makes no sense, and ends a session that has nothing else.
func (s *session) badCommand(format string, args ...any) error {
	if s.badCommands++; s.badCommands >= maxBadCommands {
		s.replyErr("", "too many invalid POP3 commands")
		return errors.New("too many invalid commands")
	}
	return s.replyErr("", format, args...)
}

// replyFailure refuses for an error. Programs ask their user for another password at AUTH alone.
func (s *session) replyFailure(err error) error {
	msg, internal := mailbox.ClientText(err)
	if internal {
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
	return s.replyErr(code, "%s", msg)
}
