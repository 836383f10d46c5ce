package pop3

import (
	"errors"
	"strings"

	"bsmtpd/server/mailbox"
)

// handleAuthorization executes a command in the AUTHORIZATION state.
func (s *session) handleAuthorization(verb, arg string) error {
	user := s.user
	s.user = ""
	switch verb {
	case "QUIT":
		s.replyOK("goodbye")
		return errSessionEnded
	case "STLS":
		return s.startTLS()
	case "USER", "PASS", "AUTH":
	case "APOP":
		return s.badCommand("APOP is not supported; log in with a password over TLS")
	case "STAT", "LIST", "UIDL", "RETR", "TOP", "DELE", "RSET", "NOOP":
		return s.badCommand("log in first")
	default:
		return s.badCommand("unknown command")
	}
	switch {
	case !s.canAuthenticate() && s.conn.TLS == nil:
		return s.badCommand("login from your address requires TLS, but this server has no certificate; contact your provider")
	case !s.canAuthenticate():
		return s.badCommand("login requires encryption; enable STARTTLS or SSL/TLS in your mail client")
	case verb == "AUTH":
		return s.authenticate(strings.Fields(arg))
	case verb == "USER" && strings.TrimSpace(arg) != "":
		s.user = arg
		return s.replyOK("send password")
	case verb == "USER" || user == "":
		return s.badCommand("send USER with your username first")
	}
	return s.finishLogin(s.conn.LogIn(s.ctx, user, arg)) // a password may contain spaces (RFC 1939 section 7)
}

// canAuthenticate reports whether the client may send a password on this connection.
func (s *session) canAuthenticate() bool { return s.secure || s.conn.AllowsPlaintext() }

func (s *session) startTLS() error {
	switch {
	case s.conn.TLS == nil:
		return s.badCommand("TLS not available: this server has no certificate")
	case s.secure:
		return s.badCommand("TLS already active")
	}
	s.replyOK("begin TLS")
	if err := s.w.Flush(); err != nil {
		return err
	}
	s.r.Discard(s.r.Buffered()) // an attacker may have injected plaintext after STLS
	return s.handshake()
}

func (s *session) authenticate(args []string) error {
	if len(args) == 0 { // a mechanism query that predates RFC 5034; Outlook still sends it
		s.replyOK("mechanism list follows")
		s.w.WriteString(strings.Join(s.conn.Mechanisms(), "\r\n") + "\r\n")
		return s.endMultiline()
	}
	if !s.conn.SupportsMechanism(args[0]) {
		return s.badCommand("unsupported authentication mechanism")
	}
	var readErr error
	sess, err := s.conn.Authenticate(s.ctx, args[0], args[1:], func(challenge string) (line string, _ error) {
		s.w.WriteString("+ " + challenge + "\r\n")
		line, readErr = s.readLine()
		return line, readErr
	})
	switch {
	case readErr != nil:
		return readErr
	case err == mailbox.ErrAuthCanceled:
		return s.badCommand("%v", err)
	}
	return s.finishLogin(sess, err)
}

// finishLogin acquires the lease and replies to a login attempt.
func (s *session) finishLogin(sess *mailbox.Session, err error) error {
	if err == nil {
		err = s.acquireLease(sess)
	}
	if err == nil {
		return s.replyOK("%d messages (%d octets)", s.count, s.bytes)
	}
	if s.loginFailures++; s.loginFailures < maxLoginFailures {
		return s.replyFailure(err)
	}
	s.replyFailure(err)
	return errors.New("too many failed logins")
}
