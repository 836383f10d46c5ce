package imap

import (
	"slices"

	"github.com/emersion/go-imap/v2"

	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
)

// beforeLogin does a command of a stranger.
func (s *session) beforeLogin() error {
	verb, args := s.now.verb, s.now.words()
	switch {
	case verb == "NOOP" && len(args) == 0:
		return nil
	case verb == "STARTTLS" && len(args) == 0:
		return s.startTLS()
	case slices.Contains([]string{"GET", "POST", "PUT", "HEAD", "OPTIONS"}, s.now.tag): // a page has sent a browser here
		s.bye("this is an IMAP server")
		return errAnswered
	case verb != "LOGIN" && verb != "AUTHENTICATE":
		return bad("log in first")
	case !s.private() && s.conn.TLS == nil:
		return no(imap.ResponseCodePrivacyRequired, "login from your address requires TLS, but this server has no certificate; contact your provider")
	case !s.private():
		return no(imap.ResponseCodePrivacyRequired, "login requires encryption; enable STARTTLS or SSL/TLS in your mail client")
	case verb == "AUTHENTICATE" && (len(args) == 1 || len(args) == 2):
		return s.authenticate(args[0], args[1:])
	case verb == "AUTHENTICATE" || len(args) != 2:
		return bad("expected LOGIN username password, or AUTHENTICATE mechanism")
	}
	return s.loggedIn(s.conn.LogIn(s.ctx, args[0], args[1]))
}

// private reports whether a password may come.
func (s *session) private() bool { return s.secure || s.conn.Trusted() }

func (s *session) startTLS() error {
	switch {
	case s.conn.TLS == nil:
		return bad("TLS not available: this server has no certificate")
	case s.secure:
		return bad("TLS already active")
	}
	s.say("%s OK begin TLS", s.now.tag)
	s.r.Discard(s.r.Buffered()) // anybody on the line may have put it behind the command
	if s.w.Flush() == nil {
		s.cut(s.shakeHands())
	}
	return errAnswered
}

func (s *session) shakeHands() error {
	t, err := s.conn.Secure(s.ctx, s.until)
	if err != nil {
		return err
	}
	s.link, s.secure = t, true
	return nil
}

// authenticate is SASL; said is the initial response, if there is one (RFC 4959).
func (s *session) authenticate(mechanism string, said []string) error {
	if !s.conn.Offers(mechanism) {
		return no(imap.ResponseCodeCannot, "unsupported authentication mechanism")
	}
	var gone error
	v, err := s.conn.Authenticate(s.ctx, mechanism, said, func(challenge string) (line string, _ error) {
		s.say("+ %s", challenge)
		line, gone = s.line()
		return line, gone
	})
	switch {
	case gone != nil:
		s.lost(gone)
		return errAnswered
	case err == mailbox.ErrGivenUp:
		return bad("%v", err)
	}
	return s.loggedIn(v, err)
}

// loggedIn answers a login. Programs ask their user for another password at AUTHENTICATIONFAILED alone.
func (s *session) loggedIn(v *mailbox.Visit, err error) error {
	if err == nil {
		s.box, err = v.Box(s.ctx)
	}
	if err == nil {
		s.say("%s OK [CAPABILITY %s] logged in", s.now.tag, s.capabilities())
		s.conn.Log.Info("IMAP login", "account", string(s.box.Login))
		s.mistakes = 0
		return errAnswered
	}
	switch words, _ := mailbox.Words(err); mail.KindOf(err) {
	case mail.Denied:
		err = no(imap.ResponseCodeAuthenticationFailed, "%s", words)
	case mail.Limit:
		err = no(imap.ResponseCodeUnavailable, "%s", words)
	}
	s.answer(err)
	if s.logins++; s.logins >= maxLogins {
		s.bye("too many failed logins")
	}
	return errAnswered
}
