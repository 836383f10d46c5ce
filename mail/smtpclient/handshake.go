package smtpclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
)

// handshake reads the banner and performs EHLO and STARTTLS, leaving the connection ready for MAIL.
func (c *Conn) handshake(ctx context.Context, self *Identity, attempt tlsAttempt) *ConnectError {
	if attempt.implicit {
		if err := c.handshakeTLS(ctx, self, attempt); err != nil {
			return c.connectError(mail.Reply{}, err)
		}
	}
	resp, err := c.readBanner()
	if err != nil {
		mayAwaitTLS := !attempt.implicit && c.Remote.Port() == nexthop.PortImplicitTLS
		if mayAwaitTLS && !errors.As(err, new(*ProtocolError)) {
			err = cmp.Or(host.SimplifyError(ctx.Err()), err)
			err = fault.Wrap(fault.TLSPort, fmt.Errorf("no banner, and port 465 usually expects implicit TLS: %w", err))
		}
		return c.connectError(mail.Reply{}, err)
	}
	c.Banner, c.Greeting = resp.Text, strings.TrimSpace(fmt.Sprint(resp.Code, " ", Printable(resp.lines[0], MaxReplyText)))
	if !resp.Positive() { // only the first digit matters, here and below; codes other than 220 occur (RFC 5321 section 4.2.1)
		return c.connectError(resp.Reply, fault.Wrap(fault.Banner, errors.New("the server rejected the session in its banner")))
	}
	c.PIX = !c.LMTP && IsPIX(strings.Join(resp.lines, "\n"))
	if cerr := c.hello(self, c.firstWord(resp)); cerr != nil || attempt.implicit {
		return cerr
	}
	return c.startTLS(ctx, self, attempt)
}

// hello sends EHLO, or HELO if the server does not support EHLO. With LMTP it sends LHLO.
func (c *Conn) hello(self *Identity, bannerName string) *ConnectError {
	if c.LMTP {
		return c.helloLMTP()
	}
	if self.isOwnName(bannerName) {
		return c.loopError()
	}
	if !c.PIX {
		resp, err := c.Command("EHLO " + c.heloName)
		switch {
		case err != nil:
			return c.connectError(mail.Reply{}, err)
		case resp.Positive():
			c.Ext = parseExtensions(resp.lines)
			if c.ServerName = c.firstWord(resp); self.isOwnName(c.ServerName) {
				return c.loopError()
			}
			return nil
		case !resp.Permanent() || c.Secure:
			return c.connectError(resp.Reply, errors.New("EHLO was refused"))
		}
	}
	// Fall back to HELO (RFC 5321 section 3.2).
	c.Ext = Extensions{}
	resp, err := c.Command("HELO " + c.heloName)
	if err != nil {
		return c.connectError(mail.Reply{}, err)
	}
	if !resp.Positive() {
		return c.connectError(resp.Reply, errors.New("HELO was refused"))
	}
	c.ServerName = c.firstWord(resp)
	return nil
}

// helloLMTP sends LHLO (RFC 2033 section 4.1). A server with this server's name is no loop, because LMTP servers
// often run on the same machine and this server does not speak LMTP.
func (c *Conn) helloLMTP() *ConnectError {
	resp, err := c.Command("LHLO " + c.heloName)
	switch {
	case err != nil:
		return c.connectError(mail.Reply{}, err)
	case resp.Code/10 == 50: // the command is unknown (RFC 5321 section 4.2.1)
		return c.refusalError(resp.Reply, fault.NotLMTP, "LHLO refused")
	case !resp.Positive():
		return c.refusalError(resp.Reply, fault.Other, "LHLO refused")
	}
	c.Ext, c.ServerName = parseExtensions(resp.lines), c.firstWord(resp)
	return nil
}

func (c *Conn) firstWord(resp Response) string {
	word, _, _ := strings.Cut(strings.TrimSpace(resp.lines[0]), " ")
	return Printable(word, 255)
}

func (c *Conn) connectError(reply mail.Reply, err error) *ConnectError {
	if refusesClientCert(reply) && !fault.CauseOf(err).IsLogin() {
		err = fault.Wrap(fault.CertRefused, err)
	}
	return &ConnectError{Host: c.Host, Remote: c.Remote.String(), Local: c.Local, Banner: c.Banner, Greeting: c.Greeting, Certificates: c.Certificates, Reply: reply, Err: err}
}

// refusalError returns the error for a refused command. It puts what was refused before the reply's text, because
// only the reply is recorded.
func (c *Conn) refusalError(reply mail.Reply, cause fault.Cause, what string) *ConnectError {
	reply.Text = Printable(what+": "+reply.Text, MaxReplyText)
	return c.connectError(reply, fault.Wrap(cause, errors.New(what)))
}

func (c *Conn) loopError() *ConnectError {
	cerr := c.connectError(mail.Reply{}, errLoop)
	cerr.Loop = true
	return cerr
}

var errLoop = errors.New("route loops back to this server: the destination has this server's host name or address; change the route")
