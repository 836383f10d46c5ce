package smtpclient

import (
	"context"
	"errors"
	"strings"

	"bsmtpd/mail"
)

// greet goes from the banner to the point where mail can be sent.
func (c *Conn) greet(ctx context.Context, self *Self, tls tlsChoice) *Refusal {
	a, err := c.readBanner()
	if err != nil {
		return c.refuse(mail.Reply{}, err)
	}
	c.Banner = a.Text
	if !a.Positive() { // the first digit counts, here and below: others than 220 are seen (RFC 5321 section 4.2.1)
		return c.refuse(a.Reply, errors.New("the server rejected the session in its banner"))
	}
	c.PIX = IsPIX(strings.Join(a.lines, "\n"))
	if r := c.hello(self, c.firstWord(a)); r != nil {
		return r
	}
	return c.encrypt(ctx, self, tls)
}

// hello says EHLO, or HELO to a server that does not know it.
func (c *Conn) hello(self *Self, greeting string) *Refusal {
	if self.isMe(greeting) {
		return c.loops()
	}
	if !c.PIX {
		a, err := c.Ask("EHLO " + c.ehlo)
		switch {
		case err != nil:
			return c.refuse(mail.Reply{}, err)
		case a.Positive():
			c.Ext = parseExtensions(a.lines)
			if c.Name = c.firstWord(a); self.isMe(c.Name) {
				return c.loops()
			}
			return nil
		case !a.Permanent() || c.Secure:
			return c.refuse(a.Reply, errors.New("EHLO was refused"))
		}
	}
	// RFC 5321 section 3.2: a server that does not know EHLO is asked with HELO.
	c.Ext = Extensions{}
	a, err := c.Ask("HELO " + c.ehlo)
	if err != nil {
		return c.refuse(mail.Reply{}, err)
	}
	if !a.Positive() {
		return c.refuse(a.Reply, errors.New("HELO was refused"))
	}
	c.Name = c.firstWord(a)
	return nil
}

func (c *Conn) firstWord(a Answer) string {
	word, _, _ := strings.Cut(strings.TrimSpace(a.lines[0]), " ")
	return Printable(word, 255)
}

func (c *Conn) refuse(reply mail.Reply, err error) *Refusal {
	return &Refusal{Host: c.Host, Remote: c.Remote.String(), Local: c.Local, Banner: c.Banner, Reply: reply, Err: err}
}

func (c *Conn) loops() *Refusal {
	r := c.refuse(mail.Reply{}, errLoop)
	r.Loop = true
	return r
}

var errLoop = errors.New("route loops back to this server: the destination has this server's host name or address; change the route")
