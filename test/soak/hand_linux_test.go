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

// mailer is a mail server or program that hands mail to another server.
type mailer struct {
	addr     netip.Addr // it calls from there
	helo     string
	name     string // to log in; empty: it does not
	password string
	patience time.Duration
}

// answer is a reply with its code, "250 2.0.0 queued as 1a2b".
type answer string

func (a answer) ok() bool {
	return strings.HasPrefix(string(a), "2") || strings.HasPrefix(string(a), "3")
}
func (a answer) forGood() bool  { return strings.HasPrefix(string(a), "5") }
func (a answer) id() (s string) { _, s, _ = strings.Cut(string(a), "queued as "); return s }

// talk is one connection.
type talk struct {
	conn net.Conn
	text *textproto.Conn
}

func over(conn net.Conn) *talk { return &talk{conn, textproto.NewConn(conn)} }

// say sends a command and waits for its reply.
func (t *talk) say(format string, args ...any) answer {
	if err := t.text.PrintfLine(format, args...); err != nil {
		return lost(err)
	}
	return t.hear()
}

// lost is a connection that was.
func lost(err error) answer { return answer("421 " + err.Error()) }

func (t *talk) hear() answer {
	code, text, err := t.text.ReadResponse(0)
	if err != nil && code == 0 {
		return lost(err)
	}
	return answer(fmt.Sprintf("%d %s", code, strings.ReplaceAll(text, "\n", " ")))
}

// hand gives a message to a server at HOST:PORT, and the reply that decided about it.
func (c mailer) hand(server, from, to string, message []byte) (a answer) {
	d := net.Dialer{Timeout: c.patience, LocalAddr: &net.TCPAddr{IP: c.addr.AsSlice()}}
	conn, err := d.Dial("tcp", server)
	if err != nil {
		return lost(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(c.patience))
	t := over(conn)
	if a = t.hear(); !a.ok() {
		return a
	}
	if a = t.say("EHLO %s", c.helo); !a.ok() {
		return a
	}
	if c.name != "" {
		if t, a = c.logIn(t); !a.ok() {
			return a
		}
	}
	for _, line := range []string{"MAIL FROM:<" + from + ">", "RCPT TO:<" + to + ">", "DATA"} {
		if a = t.say("%s", line); !a.ok() {
			t.say("QUIT")
			return a
		}
	}
	w := t.text.DotWriter()
	w.Write(message)
	if err := w.Close(); err != nil {
		return lost(err)
	}
	a = t.hear()
	t.say("QUIT")
	return a
}

// logIn begins TLS and gives name and password.
func (c mailer) logIn(t *talk) (*talk, answer) {
	if a := t.say("STARTTLS"); !a.ok() {
		return t, a
	}
	t = over(tls.Client(t.conn, &tls.Config{InsecureSkipVerify: true})) // nobody has signed the box's certificate
	if a := t.say("EHLO %s", c.helo); !a.ok() {
		return t, a
	}
	return t, t.say("AUTH PLAIN %s", base64.StdEncoding.EncodeToString([]byte("\x00"+c.name+"\x00"+c.password)))
}
