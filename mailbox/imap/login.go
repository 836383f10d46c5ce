package imap

import (
	"encoding/base64"
	"slices"

	"github.com/emersion/go-imap/v2"

	"bsmtpd/mail"
	"bsmtpd/mailbox"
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
		s.bye("this is IMAP")
		return errAnswered
	case verb != "LOGIN" && verb != "AUTHENTICATE":
		return bad("log in first")
	case !s.private() && s.conn.TLS == nil:
		return no(imap.ResponseCodePrivacyRequired, "nobody can log in from your address: this server has no certificate for TLS; tell your provider")
	case !s.private():
		return no(imap.ResponseCodePrivacyRequired, "a password would go over the line for all to read: choose STARTTLS or SSL/TLS in your program")
	case verb == "AUTHENTICATE" && (len(args) == 1 || len(args) == 2):
		return s.authenticate(args[0], args[1:])
	case verb == "AUTHENTICATE" || len(args) != 2:
		return bad("say LOGIN with a name and a password, or AUTHENTICATE with a mechanism")
	}
	v, err := s.conn.LogIn(s.ctx, args[0], args[1])
	if err == nil {
		err = s.open(v)
	}
	return s.loggedIn(err)
}

// private reports whether a password may come.
func (s *session) private() bool { return s.secure || s.conn.Trusted() }

func (s *session) open(v *mailbox.Visit) (err error) {
	s.box, err = v.Box(s.ctx)
	return err
}

func (s *session) startTLS() error {
	switch {
	case s.conn.TLS == nil:
		return bad("this server has no certificate for TLS")
	case s.secure:
		return bad("TLS has begun already")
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
	x, err := s.conn.Authenticate(s.ctx, mechanism, s.open)
	if err != nil {
		return err
	}
	for {
		var response []byte
		switch {
		case len(said) == 0:
		case said[0] == "*":
			return bad("the login was given up")
		case said[0] == "=":
			response = []byte{}
		default:
			if response, err = base64.StdEncoding.DecodeString(said[0]); err != nil {
				return bad("that is not base64")
			}
		}
		challenge, done, err := x.Next(response)
		if done || err != nil {
			return s.loggedIn(err)
		}
		s.say("+ %s", base64.StdEncoding.EncodeToString(challenge))
		line, err := s.line()
		if err != nil {
			s.lost(err)
			return errAnswered
		}
		said = []string{line}
	}
}

// loggedIn answers a login. Programs ask their user for another password at AUTHENTICATIONFAILED alone.
func (s *session) loggedIn(err error) error {
	if err == nil {
		s.say("%s OK [CAPABILITY %s] logged in", s.now.tag, s.capabilities())
		s.conn.Log.Info("a customer has logged in to see his folders", "account", string(s.box.Login))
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
		s.bye("too many logins have failed")
	}
	return errAnswered
}
