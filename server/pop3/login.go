package pop3

import (
	"errors"
	"strings"

	"bsmtpd/server/mailbox"
)

// beforeLogin is the AUTHORIZATION state.
func (s *session) beforeLogin(verb, arg string) error {
	user := s.user
	s.user = ""
	switch verb {
	case "QUIT":
		s.ok("goodbye")
		return errOver
	case "STLS":
		return s.startTLS()
	case "USER", "PASS", "AUTH":
	case "APOP":
		return s.mistake("APOP is not supported; log in with a password over TLS")
	case "STAT", "LIST", "UIDL", "RETR", "TOP", "DELE", "RSET", "NOOP":
		return s.mistake("log in first")
	default:
		return s.mistake("unknown command")
	}
	switch {
	case !s.private() && s.conn.TLS == nil:
		return s.mistake("login from your address requires TLS, but this server has no certificate; contact your provider")
	case !s.private():
		return s.mistake("login requires encryption; enable STARTTLS or SSL/TLS in your mail client")
	case verb == "AUTH":
		return s.authenticate(strings.Fields(arg))
	case verb == "USER" && strings.TrimSpace(arg) != "":
		s.user = arg
		return s.ok("send password")
	case verb == "USER" || user == "":
		return s.mistake("send USER with your username first")
	}
	return s.loggedIn(s.conn.LogIn(s.ctx, user, arg)) // all of the line: a password may have blanks (RFC 1939 section 7)
}

// private reports whether a password may come.
func (s *session) private() bool { return s.secure || s.conn.AllowsPlaintext() }

func (s *session) startTLS() error {
	switch {
	case s.conn.TLS == nil:
		return s.mistake("TLS not available: this server has no certificate")
	case s.secure:
		return s.mistake("TLS already active")
	}
	s.ok("begin TLS")
	if err := s.w.Flush(); err != nil {
		return err
	}
	s.r.Discard(s.r.Buffered()) // anybody on the line may have put it behind the command
	return s.shakeHands()
}

func (s *session) authenticate(args []string) error {
	if len(args) == 0 { // before RFC 5034, and Outlook still asks so
		s.ok("mechanism list follows")
		s.w.WriteString(strings.Join(s.conn.Mechanisms(), "\r\n") + "\r\n")
		return s.end()
	}
	if !s.conn.SupportsMechanism(args[0]) {
		return s.mistake("unsupported authentication mechanism")
	}
	var gone error
	v, err := s.conn.Authenticate(s.ctx, args[0], args[1:], func(challenge string) (line string, _ error) {
		s.w.WriteString("+ " + challenge + "\r\n")
		line, gone = s.line()
		return line, gone
	})
	switch {
	case gone != nil:
		return gone
	case err == mailbox.ErrAuthCanceled:
		return s.mistake("%v", err)
	}
	return s.loggedIn(v, err)
}

// loggedIn answers a login.
func (s *session) loggedIn(v *mailbox.Session, err error) error {
	if err == nil {
		err = s.borrow(v)
	}
	if err == nil {
		return s.ok("%d messages (%d octets)", s.count, s.bytes)
	}
	if s.logins++; s.logins < maxLogins {
		return s.failed(err)
	}
	s.failed(err)
	return errors.New("too many failed logins")
}
