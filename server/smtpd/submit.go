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

// internalConn is a connection from this process itself, for a customer who is known already.
type internalConn struct {
	net.Conn
	client relay.Client
	addr   netip.Addr
}

// RemoteAddr implements net.Conn: it is where the customer sits.
func (c *internalConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(c.addr, 0))
}

// Submit takes a message of a customer who has logged in elsewhere, at an address. It is a session at the relay
// like that of his mail program, so there is no second set of rules. The message goes to all its recipients
// or to none. Submit cannot be called off, for then nobody would know which; the session has its own bounds.
//
// Errors are mail.Invalid for what is refused for good, Limit or Unavailable for what may go later.
func (s *Server) Submit(login mail.Login, clientIP netip.Addr, from mail.Address, to []mail.Address, data []byte) (mail.ID, error) {
	i := slices.IndexFunc(s.listeners, func(l *listener) bool { _, ok := l.handler.(relayHandler); return ok })
	if i < 0 {
		return 0, mail.Fail(mail.Invalid, "outbound mail is not enabled on this server")
	}
	s.mu.Lock()
	stopping := s.stopping
	if !stopping {
		s.running.Add(1) // before Run waits
	}
	s.mu.Unlock()
	if stopping {
		return 0, mail.Fail(mail.Unavailable, "this server is shutting down; try again in a minute")
	}
	clientConn, serverConn := net.Pipe()
	s.admit(&internalConn{serverConn, relay.Client{Login: login}, clientIP}, s.listeners[i])
	s.running.Done()
	c := smtp.NewClient(clientConn)
	defer c.Close()
	id, err := sendMessage(c, from, to, data)
	if err == nil {
		_ = c.Quit() // it is stored
	}
	return id, err
}

func sendMessage(c *smtp.Client, from mail.Address, to []mail.Address, data []byte) (mail.ID, error) {
	if err := c.Hello(submitHelo); err != nil {
		return 0, submitError("", err)
	}
	utf8 := from.NeedsUTF8() || slices.ContainsFunc(to, mail.Address.NeedsUTF8)
	if err := c.Mail(string(from), &smtp.MailOptions{Size: int64(len(data)), UTF8: utf8}); err != nil {
		return 0, submitError("", err)
	}
	for _, rcpt := range to {
		if err := c.Rcpt(string(rcpt), nil); err != nil {
			return 0, submitError(string(rcpt)+": ", err)
		}
	}
	dw, err := c.Data()
	if err == nil {
		_, err = dw.Write(data)
	}
	if err != nil {
		return 0, submitError("", err)
	}
	resp, err := dw.CloseWithResponse()
	if err != nil {
		return 0, submitError("", err)
	}
	_, idText, _ := strings.Cut(resp.StatusText, queuedPrefix)
	id, _ := mail.ParseID(idText) // it is stored, whatever it is called
	return id, nil
}

// submitError makes an error of a reply; about begins its text.
func submitError(prefix string, err error) error {
	var smtpErr *smtp.SMTPError
	if !errors.As(err, &smtpErr) {
		return &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("relay session aborted: %w", err)}
	}
	kind, e := mail.Limit, smtpErr.EnhancedCode
	switch {
	case smtpErr.Code >= 500:
		kind = mail.Invalid
	case e == smtp.EnhancedCode{4, 5, 3}: // a mail server would send again for the others; a second try would end the same
		kind, prefix = mail.Invalid, "to: "+prefix
	case smtpErr.Code == 421 || e[1] == 3:
		kind = mail.Unavailable
	}
	return mail.Fail(kind, fmt.Sprintf("%s%d %d.%d.%d %s", prefix, smtpErr.Code, e[0], e[1], e[2], smtpErr.Message))
}
