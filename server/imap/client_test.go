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

// testServer is a node that serves IMAP.
type testServer struct {
	*mailboxtest.Fixture
	t        *testing.T
	protocol *imap.Protocol
	stop     func()
}

func newTestServer(t *testing.T, opts mailboxtest.Options) *testServer {
	s := &testServer{Fixture: mailboxtest.New(t, opts), t: t, protocol: imap.New()}
	s.stop = s.Serve(s.Service.IMAP(), s.protocol)
	return s
}

func crlf(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") }

// deliver adds a message to jansen's mailbox. enqueue adds one to the account's queue.
func (s *testServer) deliver(text string) {
	s.Enqueue(spool.MailboxQueue("jansen"), crlf(text), "jansen@example.net")
}

func (s *testServer) enqueue(text string) {
	s.Enqueue(spool.AccountQueue("jansen"), crlf(text), "info@jansen.example")
}

type client struct {
	t    *testing.T
	conn net.Conn
	r    *bufio.Reader
}

// dial connects without reading the greeting.
func (s *testServer) dial(secure bool) *client {
	c := &client{t: s.t, conn: s.Dial(s.Service.IMAP(), secure)}
	if c.r = bufio.NewReader(c.conn); secure {
		c.startTLS(s.TLS)
	}
	return c
}

// login returns a logged-in client that has selected folder.
func (s *testServer) login(folder string) *client {
	c := s.dial(false)
	c.want(`LOGIN jansen "`+mailboxtest.Password+`"`, "a OK")
	c.want("SELECT "+folder, "a OK")
	return c
}

func (c *client) startTLS(config *tls.Config) {
	c.conn = tls.Client(c.conn, config)
	c.r = bufio.NewReader(c.conn)
}

func (c *client) send(text string) { io.WriteString(c.conn, text) }

var literalPattern = regexp.MustCompile(`\{(\d+)\}\r\n$`)

const closedMarker = "(closed)\r\n"

// readResponse reads one response including its literals. If the connection closes, it returns the partial response
// followed by closedMarker.
func (c *client) readResponse() string {
	var all strings.Builder
	for {
		line, err := c.r.ReadString('\n')
		all.WriteString(line)
		m := literalPattern.FindStringSubmatch(line)
		if m != nil {
			size, _ := strconv.ParseInt(m[1], 10, 64)
			_, err = io.CopyN(&all, c.r, size)
		}
		if err != nil {
			return all.String() + closedMarker
		}
		if m == nil {
			return all.String()
		}
	}
}

// readUntil reads responses until one starts with any of the prefixes or the connection closes.
func (c *client) readUntil(prefixes ...string) string {
	var all strings.Builder
	for {
		r := c.readResponse()
		all.WriteString(r)
		for _, p := range prefixes {
			if strings.HasPrefix(r, p) {
				return all.String()
			}
		}
		if strings.HasSuffix(r, closedMarker) {
			return all.String()
		}
	}
}

func (c *client) do(command string) string {
	c.send("a " + command + "\r\n")
	return c.readUntil("a ", "+")
}

func (c *client) want(command string, parts ...string) string {
	c.t.Helper()
	return c.wantContains(c.do(command), parts...)
}

func (c *client) wantContains(got string, parts ...string) string {
	c.t.Helper()
	for _, p := range parts {
		if !strings.Contains(got, p) {
			c.t.Fatalf("no %.200q in %.1000q", p, got)
		}
	}
	return got
}

func (c *client) appendMessage(folder, text string) {
	c.t.Helper()
	c.want("APPEND "+folder+" {"+strconv.Itoa(len(text))+"+}\r\n"+text, "a OK [APPENDUID")
}
