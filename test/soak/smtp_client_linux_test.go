package soak

import (
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net"
	"net/netip"
	"net/textproto"
	"strings"
	"time"
)

// mailer is an SMTP client that represents a sending server or mail program.
type mailer struct {
	addr     netip.Addr // source address
	helo     string
	username string // for SMTP AUTH; empty for no authentication
	password string
	timeout  time.Duration
}

// reply is an SMTP reply including its code, such as "250 2.0.0 queued as 1a2b".
type reply string

func (r reply) ok() bool {
	return strings.HasPrefix(string(r), "2") || strings.HasPrefix(string(r), "3")
}
func (r reply) isPermanent() bool   { return strings.HasPrefix(string(r), "5") }
func (r reply) queueID() (s string) { _, s, _ = strings.Cut(string(r), "queued as "); return s }

// smtpConn is a mailer's connection to a server.
type smtpConn struct {
	conn net.Conn
	text *textproto.Conn
}

func newSMTPConn(conn net.Conn) *smtpConn { return &smtpConn{conn, textproto.NewConn(conn)} }

// command sends a command and waits for its reply.
func (c *smtpConn) command(format string, args ...any) reply {
	if err := c.text.PrintfLine(format, args...); err != nil {
		return connLostReply(err)
	}
	return c.readReply()
}

// connLostReply represents a connection error as a 421 reply.
func connLostReply(err error) reply { return reply("421 " + err.Error()) }

func (c *smtpConn) readReply() reply {
	code, text, err := c.text.ReadResponse(0)
	if err != nil && code == 0 {
		return connLostReply(err)
	}
	return reply(fmt.Sprintf("%d %s", code, strings.ReplaceAll(text, "\n", " ")))
}

// send sends a message to the server at HOST:PORT. It returns the first negative reply or the reply to the end of
// data.
func (m mailer) send(server, from, to string, message []byte) (r reply) {
	d := net.Dialer{Timeout: m.timeout, LocalAddr: &net.TCPAddr{IP: m.addr.AsSlice()}}
	conn, err := d.Dial("tcp", server)
	if err != nil {
		return connLostReply(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(m.timeout))
	c := newSMTPConn(conn)
	if r = c.readReply(); !r.ok() {
		return r
	}
	if r = c.command("EHLO %s", m.helo); !r.ok() {
		return r
	}
	if m.username != "" {
		if c, r = m.authenticate(c); !r.ok() {
			return r
		}
	}
	for _, line := range []string{"MAIL FROM:<" + from + ">", "RCPT TO:<" + to + ">", "DATA"} {
		if r = c.command("%s", line); !r.ok() {
			c.command("QUIT")
			return r
		}
	}
	w := c.text.DotWriter()
	w.Write(message)
	if err := w.Close(); err != nil {
		return connLostReply(err)
	}
	r = c.readReply()
	c.command("QUIT")
	return r
}

// authenticate runs STARTTLS and AUTH PLAIN. It returns the connection to use from then on and the last reply.
func (m mailer) authenticate(c *smtpConn) (*smtpConn, reply) {
	if r := c.command("STARTTLS"); !r.ok() {
		return c, r
	}
	c = newSMTPConn(tls.Client(c.conn, &tls.Config{InsecureSkipVerify: true})) // the test certificate is self-signed
	if r := c.command("EHLO %s", m.helo); !r.ok() {
		return c, r
	}
	return c, c.command("AUTH PLAIN %s", base64.StdEncoding.EncodeToString([]byte("\x00"+m.username+"\x00"+m.password)))
}
