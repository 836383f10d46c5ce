package imap_test

import (
	"bufio"
	"crypto/tls"
	"io"
	"net"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"bsmtpd/server/imap"
	"bsmtpd/spool"
	"bsmtpd/test/mailboxtest"
)

// office is a node that speaks IMAP.
type office struct {
	*mailboxtest.Office
	t        *testing.T
	protocol *imap.Protocol
	stop     func()
}

func newOffice(t *testing.T, with mailboxtest.Options) *office {
	o := &office{Office: mailboxtest.New(t, with), t: t, protocol: imap.New()}
	o.stop = o.Serve(o.Desk.IMAP(), o.protocol)
	return o
}

func crlf(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") }

// keep lets a message arrive in the mailbox of jansen, and queue in his queue.
func (o *office) keep(text string) {
	o.Mail(spool.MailboxQueue("jansen"), crlf(text), "jansen@example.net")
}

func (o *office) queue(text string) {
	o.Mail(spool.AccountQueue("jansen"), crlf(text), "info@jansen.example")
}

type client struct {
	t    *testing.T
	conn net.Conn
	r    *bufio.Reader
}

// dial connects; the greeting is not read.
func (o *office) dial(secure bool) *client {
	c := &client{t: o.t, conn: o.Dial(o.Desk.IMAP(), secure)}
	if c.r = bufio.NewReader(c.conn); secure {
		c.beginTLS(o.TLS)
	}
	return c
}

// login gives a client that has a folder selected.
func (o *office) login(folder string) *client {
	c := o.dial(false)
	c.want(`LOGIN jansen "`+mailboxtest.Password+`"`, "a OK")
	c.want("SELECT "+folder, "a OK")
	return c
}

func (c *client) beginTLS(config *tls.Config) {
	c.conn = tls.Client(c.conn, config)
	c.r = bufio.NewReader(c.conn)
}

func (c *client) send(text string) { io.WriteString(c.conn, text) }

var announces = regexp.MustCompile(`\{(\d+)\}\r\n$`)

const closed = "(closed)\r\n"

// response reads one with its literals, or what there is of it and closed.
func (c *client) response() string {
	var all strings.Builder
	for {
		line, err := c.r.ReadString('\n')
		all.WriteString(line)
		m := announces.FindStringSubmatch(line)
		if m != nil {
			size, _ := strconv.ParseInt(m[1], 10, 64)
			_, err = io.CopyN(&all, c.r, size)
		}
		if err != nil {
			return all.String() + closed
		}
		if m == nil {
			return all.String()
		}
	}
}

// until reads responses up to one that begins so, or to the end.
func (c *client) until(prefixes ...string) string {
	var all strings.Builder
	for {
		r := c.response()
		all.WriteString(r)
		for _, p := range prefixes {
			if strings.HasPrefix(r, p) {
				return all.String()
			}
		}
		if strings.HasSuffix(r, closed) {
			return all.String()
		}
	}
}

func (c *client) do(command string) string {
	c.send("a " + command + "\r\n")
	return c.until("a ", "+")
}

func (c *client) want(command string, parts ...string) string {
	c.t.Helper()
	return c.has(c.do(command), parts...)
}

func (c *client) has(got string, parts ...string) string {
	c.t.Helper()
	for _, p := range parts {
		if !strings.Contains(got, p) {
			c.t.Fatalf("no %.200q in %.1000q", p, got)
		}
	}
	return got
}

func (c *client) store(folder, text string) {
	c.t.Helper()
	c.want("APPEND "+folder+" {"+strconv.Itoa(len(text))+"+}\r\n"+text, "a OK [APPENDUID")
}
