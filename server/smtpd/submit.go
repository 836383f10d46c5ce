package smtpd

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/emersion/go-smtp"

	"bsmtpd/account/inbox"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// submitHelo is the EHLO name of internal submissions, which appears in the Received header.
const submitHelo = "webmail"

// internalConn is an in-process connection for a customer who is already authenticated.
type internalConn struct {
	net.Conn
	client relay.Client
	addr   netip.Addr

	fromInbox *inbox.Submission     // nil unless the message is from an emergency inbox
	refusal   atomic.Pointer[error] // see inboxRejection
}

// RemoteAddr implements net.Conn. It returns the customer's IP address.
func (c *internalConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(c.addr, 0))
}

// submitListener returns the listener whose checks Submit applies, or nil if outbound mail is not enabled.
func (s *Server) submitListener() *listener {
	for _, l := range s.listeners {
		if _, ok := l.handler.(relayHandler); ok {
			return l
		}
	}
	return nil
}

// MaxSubmitBytes returns the message size limit of Submit, or 0 if outbound mail is not enabled.
func (s *Server) MaxSubmitBytes() int64 {
	if l := s.submitListener(); l != nil {
		return int64(l.settings.Load().MaxMessage)
	}
	return 0
}

// Submit sends a message for a customer who has authenticated elsewhere, such as in webmail, from clientIP. It runs
// an in-process submission session, so the same checks apply as for a mail client. If any recipient is refused,
// or if reading data fails, nothing is sent. Submit cannot be canceled, because the outcome would be unknown; the
// session's own timeouts apply.
//
// It returns mail.Invalid for a permanent rejection, and mail.Limit or mail.Unavailable for a temporary one.
//
// If fromInbox is not nil, the author also gets a copy in the account's queue, and the errors of package inbox are
// returned unchanged.
func (s *Server) Submit(
	login mail.Login, clientIP netip.Addr, from mail.Address, to []mail.Address, data io.Reader, size int64, fromInbox *inbox.Submission,
) (mail.ID, error) {
	l := s.submitListener()
	if l == nil {
		return 0, mail.Fail(mail.Invalid, "outbound mail is not enabled on this server")
	}
	s.mu.Lock()
	stopping := s.stopping
	if !stopping {
		s.running.Add(1) // under mu, so that it precedes the Wait in Run
	}
	s.mu.Unlock()
	if stopping {
		return 0, mail.Fail(mail.Unavailable, "this server is shutting down; try again in a minute")
	}
	clientConn, serverConn := net.Pipe()
	conn := &internalConn{Conn: serverConn, client: relay.Client{Login: login}, addr: clientIP, fromInbox: fromInbox}
	s.admit(conn, l)
	s.running.Done()
	c := smtp.NewClient(clientConn)
	defer c.Close()
	id, err := sendMessage(c, from, to, data, size)
	if refusal := conn.refusal.Load(); refusal != nil {
		return 0, *refusal
	}
	if err == nil {
		_ = c.Quit() // the message is already stored
	}
	return id, err
}

func sendMessage(c *smtp.Client, from mail.Address, to []mail.Address, data io.Reader, size int64) (mail.ID, error) {
	if err := c.Hello(submitHelo); err != nil {
		return 0, submitError("", err)
	}
	utf8 := from.NeedsUTF8() || slices.ContainsFunc(to, mail.Address.NeedsUTF8)
	if err := c.Mail(string(from), &smtp.MailOptions{Size: size, UTF8: utf8}); err != nil {
		return 0, submitError("", err)
	}
	for _, rcpt := range to {
		if err := c.Rcpt(string(rcpt), nil); err != nil {
			return 0, submitError(string(rcpt)+": ", err)
		}
	}
	dw, err := c.Data()
	if err == nil {
		_, err = io.Copy(dw, data)
	}
	if err != nil {
		return 0, submitError("", err)
	}
	resp, err := dw.CloseWithResponse()
	if err != nil {
		return 0, submitError("", err)
	}
	_, idText, _ := strings.Cut(resp.StatusText, queuedPrefix)
	id, _ := mail.ParseID(idText) // the message is stored even if the ID is unparsable
	return id, nil
}

// submitError converts an SMTP client error to a *mail.Error. prefix is prepended to the reply text.
func submitError(prefix string, err error) error {
	var smtpErr *smtp.SMTPError
	if !errors.As(err, &smtpErr) {
		return mail.Failf(mail.Unavailable, "relay session aborted: %w", err)
	}
	kind, e := mail.Limit, smtpErr.EnhancedCode
	reply := fmt.Errorf("%s%d %d.%d.%d %s", prefix, smtpErr.Code, e[0], e[1], e[2], smtpErr.Message)
	switch {
	case smtpErr.Code >= 500:
		kind = mail.Invalid
	case e == smtp.EnhancedCode{4, 5, 3}: // an MTA would split the recipients, but retrying Submit would fail again
		kind, reply = mail.Invalid, mail.FieldErrorf("to", "%w", reply)
	case smtpErr.Code == 421 || e[1] == 3:
		kind = mail.Unavailable
	}
	return &mail.Error{Kind: kind, Code: mail.CodeSubmissionRejected, Err: reply}
}
