package smtpd

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/emersion/go-smtp"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// submitHelo stands in Received where a mail program would have said its name.
const submitHelo = "webmail"

// inward is a connection from this process itself, for a customer who is known already.
type inward struct {
	net.Conn
	who  relay.Client
	from netip.Addr
}

// RemoteAddr implements net.Conn: it is where the customer sits.
func (c *inward) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(netip.AddrPortFrom(c.from, 0)) }

// Submit takes a message of a customer who has logged in elsewhere, at an address. It is a session at the relay
// like that of his mail program, so there is no second set of rules. The message goes to all its recipients
// or to none. Submit cannot be called off, for then nobody would know which; the session has its own bounds.
//
// Errors are mail.Invalid for what is refused for good, Limit or Unavailable for what may go later.
func (s *Server) Submit(login mail.Login, at netip.Addr, from mail.Address, to []mail.Address, text []byte) (mail.ID, error) {
	i := slices.IndexFunc(s.listeners, func(l *listener) bool { _, ok := l.rules.(relaying); return ok })
	if i < 0 {
		return 0, mail.Fail(mail.Invalid, "outbound mail is not enabled on this server")
	}
	s.mu.Lock()
	ended := s.ended
	if !ended {
		s.running.Add(1) // before Run waits
	}
	s.mu.Unlock()
	if ended {
		return 0, mail.Fail(mail.Unavailable, "this server is shutting down; try again in a minute")
	}
	near, far := net.Pipe()
	s.admit(&inward{far, relay.Client{Login: login}, at}, s.listeners[i])
	s.running.Done()
	c := smtp.NewClient(near)
	defer c.Close()
	id, err := handOver(c, from, to, text)
	if err == nil {
		_ = c.Quit() // it is stored
	}
	return id, err
}

func handOver(c *smtp.Client, from mail.Address, to []mail.Address, text []byte) (mail.ID, error) {
	if err := c.Hello(submitHelo); err != nil {
		return 0, notTaken("", err)
	}
	utf8 := from.NeedsUTF8() || slices.ContainsFunc(to, mail.Address.NeedsUTF8)
	if err := c.Mail(string(from), &smtp.MailOptions{Size: int64(len(text)), UTF8: utf8}); err != nil {
		return 0, notTaken("", err)
	}
	for _, one := range to {
		if err := c.Rcpt(string(one), nil); err != nil {
			return 0, notTaken(string(one)+": ", err)
		}
	}
	w, err := c.Data()
	if err == nil {
		_, err = w.Write(text)
	}
	if err != nil {
		return 0, notTaken("", err)
	}
	said, err := w.CloseWithResponse()
	if err != nil {
		return 0, notTaken("", err)
	}
	_, word, _ := strings.Cut(said.StatusText, queuedAs)
	id, _ := mail.ParseID(word) // it is stored, whatever it is called
	return id, nil
}

// notTaken makes an error of a reply; about begins its text.
func notTaken(about string, err error) error {
	var no *smtp.SMTPError
	if !errors.As(err, &no) {
		return &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("relay session aborted: %w", err)}
	}
	kind, e := mail.Limit, no.EnhancedCode
	switch {
	case no.Code >= 500:
		kind = mail.Invalid
	case e == smtp.EnhancedCode{4, 5, 3}: // a mail server would send again for the others; a second try would end the same
		kind, about = mail.Invalid, "to: "+about
	case no.Code == 421 || e[1] == 3:
		kind = mail.Unavailable
	}
	return mail.Fail(kind, fmt.Sprintf("%s%d %d.%d.%d %s", about, no.Code, e[0], e[1], e[2], no.Message))
}
