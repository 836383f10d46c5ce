package imap

import (
	"slices"

	"github.com/emersion/go-imap/v2"

	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
)

// handlePreAuth executes a command from an unauthenticated client.
func (s *session) handlePreAuth() error {
	verb, args := s.cmd.verb, s.cmd.splitArgs()
	switch {
	case verb == "NOOP" && len(args) == 0:
		return nil
	case verb == "STARTTLS" && len(args) == 0:
		return s.startTLS()
	case slices.Contains([]string{"GET", "POST", "PUT", "HEAD", "OPTIONS"}, s.cmd.tag): // a web page has directed a browser to this port
		s.bye("this is an IMAP server")
		return errResponded
	case verb != "LOGIN" && verb != "AUTHENTICATE":
		return bad("log in first")
	case !s.canAuthenticate() && s.conn.TLS == nil:
		return no(imap.ResponseCodePrivacyRequired, "login from your address requires TLS, but this server has no certificate; contact your provider")
	case !s.canAuthenticate():
		return no(imap.ResponseCodePrivacyRequired, "login requires encryption; enable STARTTLS or SSL/TLS in your mail client")
	case verb == "AUTHENTICATE" && (len(args) == 1 || len(args) == 2):
		return s.authenticate(args[0], args[1:])
	case verb == "AUTHENTICATE" || len(args) != 2:
		return bad("expected LOGIN username password, or AUTHENTICATE mechanism")
	}
	return s.finishLogin(s.conn.LogIn(s.ctx, args[0], args[1]))
}

// canAuthenticate reports whether the client may send a password on this connection.
func (s *session) canAuthenticate() bool { return s.secure || s.conn.AllowsPlaintext() }

func (s *session) startTLS() error {
	switch {
	case s.conn.TLS == nil:
		return bad("TLS not available: this server has no certificate")
	case s.secure:
		return bad("TLS already active")
	}
	s.writeLine("%s OK begin TLS", s.cmd.tag)
	s.r.Discard(s.r.Buffered()) // an attacker may have injected plaintext after STARTTLS
	if s.w.Flush() == nil {
		s.abort(s.handshake())
	}
	return errResponded
}

func (s *session) handshake() error {
	t, err := s.conn.StartTLS(s.ctx, s.loginDeadline)
	if err != nil {
		return err
	}
	s.netConn, s.secure = t, true
	return nil
}

// authenticate implements AUTHENTICATE. initialResponse holds the SASL initial response, if any (RFC 4959).
func (s *session) authenticate(mechanism string, initialResponse []string) error {
	if !s.conn.SupportsMechanism(mechanism) {
		return no(imap.ResponseCodeCannot, "unsupported authentication mechanism")
	}
	var readErr error
	sess, err := s.conn.Authenticate(s.ctx, mechanism, initialResponse, func(challenge string) (line string, _ error) {
		s.writeLine("+ %s", challenge)
		line, readErr = s.readLine()
		return line, readErr
	})
	switch {
	case readErr != nil:
		s.handleReadError(readErr)
		return errResponded
	case err == mailbox.ErrAuthCanceled:
		return bad("%v", err)
	}
	return s.finishLogin(sess, err)
}

// finishLogin opens the mailbox and responds to a login attempt. Only a denied login gets AUTHENTICATIONFAILED, the
// code that makes clients prompt for another password.
func (s *session) finishLogin(sess *mailbox.Session, err error) error {
	if err == nil {
		s.mailbox, err = sess.OpenMailbox(s.ctx)
	}
	if err == nil {
		s.writeLine("%s OK [CAPABILITY %s] logged in", s.cmd.tag, s.capabilities())
		s.conn.Log.Info("IMAP login", "account", string(s.mailbox.Login))
		s.badCommands = 0
		return errResponded
	}
	switch msg, _ := mailbox.ClientText(err); mail.KindOf(err) {
	case mail.Denied:
		err = no(imap.ResponseCodeAuthenticationFailed, "%s", msg)
	case mail.Limit, mail.Conflict:
		err = no(imap.ResponseCodeUnavailable, "%s", msg)
	}
	s.respond(err)
	if s.loginFailures++; s.loginFailures >= maxLoginFailures {
		s.bye("too many failed logins")
	}
	return errResponded
}
