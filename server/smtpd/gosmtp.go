package smtpd

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"

	"github.com/emersion/go-smtp"

	"bsmtpd/server/smtpd/strict"
)

// maxCommandBytes limits a command line, including CRLF. RFC 5321 section 4.5.3.1.4 requires 512 octets, and
// extensions add more, such as 500 for ORCPT (RFC 3461).
const maxCommandBytes = 4096

// goSMTPServer is the go-smtp server that all listeners share. It acts as go-smtp's net.Listener, and supplies admitted
// connections wrapped in a strict.Conn.
type goSMTPServer struct {
	srv   *smtp.Server
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

var _ net.Listener = (*goSMTPServer)(nil)

// newGoSMTPServer returns an engine with go-smtp's own limits disabled, because strict.Conn enforces them.
func newGoSMTPServer(hostname string, log *slog.Logger, m *metrics) *goSMTPServer {
	e := &goSMTPServer{conns: make(chan net.Conn), done: make(chan struct{})}
	e.srv = smtp.NewServer(smtp.BackendFunc(newSession))
	e.srv.Domain = hostname
	e.srv.MaxLineLength = 0
	e.srv.EnableSMTPUTF8, e.srv.EnableDSN = true, true
	e.srv.EnableREQUIRETLS = true  // only for parsing; strict.Conn advertises it (see session.setRequireTLS)
	e.srv.AllowInsecureAuth = true // TLS is hidden from go-smtp; see session.AuthMechanisms
	e.srv.ErrorLog = goSMTPLog{log, m}
	return e
}

func newSession(c *smtp.Conn) (smtp.Session, error) {
	s, ok := c.Conn().(*sessionConn)
	if !ok {
		return nil, errors.New("smtpd: unexpected connection type from go-smtp")
	}
	return s.session, nil
}

// serve runs go-smtp until Close is called.
func (e *goSMTPServer) serve() { e.srv.Serve(e) }

// handOff passes a connection to go-smtp. It returns false if the engine is closed.
func (e *goSMTPServer) handOff(c net.Conn) bool {
	select {
	case e.conns <- c:
		return true
	case <-e.done:
		return false
	}
}

// Accept implements net.Listener for go-smtp.
func (e *goSMTPServer) Accept() (net.Conn, error) {
	select {
	case c := <-e.conns:
		return c, nil
	case <-e.done:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (e *goSMTPServer) Close() error {
	e.once.Do(func() { close(e.done) })
	return nil
}

// Addr implements net.Listener.
func (e *goSMTPServer) Addr() net.Addr { return &net.TCPAddr{} }

// sessionConn is the connection passed to go-smtp. Closing it ends the session.
type sessionConn struct {
	*strict.Conn
	session *session
}

func (c *sessionConn) Close() error {
	err := c.Conn.Close()
	c.session.end()
	return err
}

// goSMTPLog logs go-smtp's errors and counts panics in go-smtp's own code. Sessions recover their own panics.
type goSMTPLog struct {
	log     *slog.Logger
	metrics *metrics
}

var _ smtp.Logger = goSMTPLog{}

func (l goSMTPLog) Printf(format string, args ...any) {
	if strings.HasPrefix(format, "panic") {
		l.metrics.panics.Inc()
		l.log.Error("panic in SMTP session; please report this bug", "go-smtp", fmt.Sprintf(format, args...))
		return
	}
	l.log.Info("go-smtp", "says", fmt.Sprintf(format, args...))
}

func (l goSMTPLog) Println(args ...any) { l.Printf("%s", fmt.Sprintln(args...)) }

// replyOverrides returns replacements for some of go-smtp's replies. 502 is only for unimplemented commands (RFC
// 5321 section 4.2.3), unknown parameters need 555 (section 4.1.1.11), and 250 replies should not echo client
// input.
func replyOverrides() map[string]string {
	return map[string]string{
		"MAIL":                                     "250 2.1.0 sender ok",
		"RCPT":                                     "250 2.1.5 recipient ok",
		"502 5.5.1 Missing MAIL FROM command.":     "503 5.5.1 need MAIL command",
		"502 5.5.1 Missing RCPT TO command.":       "554 5.5.1 no valid recipients",
		"500 5.5.4 Unknown MAIL FROM argument":     "555 5.5.4 unsupported MAIL parameter",
		"504 5.5.4 DELIVERBY is not implemented":   "555 5.5.4 unsupported MAIL parameter",
		"504 5.5.4 MT-PRIORITY is not implemented": "555 5.5.4 unsupported MAIL parameter",
		"500 5.5.4 Unknown RCPT TO argument":       "555 5.5.4 unsupported RCPT parameter",
		"454 4.7.0 Invalid base64 data":            "501 5.5.2 invalid base64 data",
		"501 5.0.0 Negotiation cancelled":          "501 5.7.0 authentication canceled; not logged in",
		"504 5.5.4 BINARYMIME is not implemented":  "501 5.5.4 BODY must be 7BIT or 8BITMIME",
	}
}

// newConnConfig returns the strict.Conn configuration, except for the listener's extensions and TLS.
func (s *settings) newConnConfig() *strict.Config {
	return &strict.Config{
		Hostname: s.Hostname, MaxCommand: maxCommandBytes, MaxLine: s.MaxLine, MaxMessage: int64(s.MaxMessage),
		RejectBareLineEndings: s.BareNewline == bareNewlineReject, MaxErrors: s.MaxErrors, MaxJunkCommands: s.MaxJunk,
		IdleTimeout: s.IdleTimeout, SessionTimeout: s.SessionTimeout, DataGrace: s.DataGrace, MinRate: int64(s.MinRate), WriteTimeout: s.WriteTimeout,
		ReplyOverrides: replyOverrides(),
	}
}
