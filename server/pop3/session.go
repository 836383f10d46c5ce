// Package pop3 serves customers' mail over POP3 (RFC 1939), with CAPA (RFC 2449), STLS (RFC 2595), AUTH (RFC 5034)
// and the response codes of RFC 3206. [Protocol] handles the connections of a mailbox.Listener.
//
// A session reads commands (session.go), authenticates the customer (login.go), and then holds a mailbox.Lease
// (maildrop.go). No mail is deleted before QUIT.
package pop3

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
)

// Limits of a session.
const (
	maxLineBytes     = 4 << 10          // command length; RFC 2449 requires 255, and SASL needs more
	loginTimeout     = time.Minute      // measured from the start of the connection
	idleTimeout      = 10 * time.Minute // the minimum that RFC 1939 section 3 allows
	writeTimeout     = 10 * time.Minute // per write; one write takes ten seconds over a modem
	maxBadCommands   = 20               // consecutive invalid commands
	maxLoginFailures = 3

	// progressTimeout ends a session that holds the lease, and so blocks pushes, without retrieving or deleting
	// mail.
	progressTimeout = 30 * time.Minute
)

// Protocol implements mailbox.Protocol for POP3.
type Protocol struct{}

var _ mailbox.Protocol = Protocol{}

// BusyResponse implements mailbox.Protocol.
func (Protocol) BusyResponse() string {
	return "-ERR [SYS/TEMP] too many connections; try again in a minute\r\n"
}

// session is the state of one POP3 connection. Only one goroutine uses it.
type session struct {
	ctx      context.Context
	conn     *mailbox.Conn
	netConn  net.Conn // conn, or TLS over it
	r        *bufio.Reader
	w        *mailbox.PooledWriter
	secure   bool
	deadline time.Time // login or progress deadline; other activity does not extend it

	user          string // argument of the preceding USER command
	loginFailures int
	badCommands   int

	maildrop // set after login
}

// errSessionEnded signals the normal end of a session, after QUIT.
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
		s.netConn.Close() // OpenSSL treats a missing close_notify as an attack
	}
}

// flushingReader flushes buffered responses before it reads from the network, so responses to pipelined commands
// are sent together (RFC 2449 section 6.6).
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
	if err := r.ctx.Err(); err != nil { // the new deadline may have replaced the one set on cancellation
		return 0, err
	}
	return r.netConn.Read(p)
}

// deadlineWriter renews the deadline for each write, so a slow connection stays open while it makes progress.
type deadlineWriter struct{ *session }

func (w deadlineWriter) Write(p []byte) (int, error) {
	w.netConn.SetWriteDeadline(time.Now().Add(writeTimeout))
	n, err := w.netConn.Write(p)
	if w.lease != nil && n > 0 {
		w.lease.Touch()
	}
	return n, err
}

// readLine reads a line and strips its line ending. A line truncated by a disconnect is an error.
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

// handleCommand executes one command line. An error ends the session.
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

// endMultiline writes the terminating dot of a multiline response.
func (s *session) endMultiline() error {
	_, err := s.w.WriteString(".\r\n")
	return err
}

// replyErr sends -ERR, with a response code (RFC 2449 section 8) unless code is empty.
func (s *session) replyErr(code, format string, args ...any) error {
	if code != "" {
		code = "[" + code + "] "
	}
	msg := mail.PrintableASCII(fmt.Sprintf(format, args...))
	_, err := fmt.Fprintf(s.w, "-ERR %s%.400s\r\n", code, msg)
	return err
}

// badCommand rejects an invalid command, and ends the session after maxBadCommands in a row.
func (s *session) badCommand(format string, args ...any) error {
	if s.badCommands++; s.badCommands >= maxBadCommands {
		s.replyErr("", "too many invalid POP3 commands")
		return errors.New("too many invalid commands")
	}
	return s.replyErr("", format, args...)
}

// replyFailure sends the -ERR response for err. Only a denied login gets the AUTH code, which makes clients prompt
// for another password.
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
