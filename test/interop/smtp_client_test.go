package interop

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
)

// smtpClient is a low-level SMTP client that can also send invalid input.
type smtpClient struct {
	t    testing.TB
	conn net.Conn
	r    *bufio.Reader
}

// connect opens a connection and checks the greeting.
func connect(t testing.TB, addr string) *smtpClient {
	t.Helper()
	c := dial(t, addr)
	if got := c.readReply(); !strings.HasPrefix(got, "220 ") {
		t.Fatalf("greeting %q", got)
	}
	return c
}

// dial opens a connection without reading the greeting.
func dial(t testing.TB, addr string) *smtpClient {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return &smtpClient{t: t, conn: conn, r: bufio.NewReader(conn)}
}

// send writes raw data. It ignores write errors, because the next readReply detects a closed connection.
func (c *smtpClient) send(s string) { c.write([]byte(s)) }

func (c *smtpClient) write(b []byte) error {
	c.conn.SetWriteDeadline(time.Now().Add(harness.Timeout))
	_, err := c.conn.Write(b)
	return err
}

// readReply returns the next reply, with its lines joined by "\n". It returns "" if the server has closed the
// connection.
func (c *smtpClient) readReply() string {
	c.t.Helper()
	var lines []string
	for {
		c.conn.SetReadDeadline(time.Now().Add(harness.Timeout))
		line, err := c.r.ReadString('\n')
		if e, ok := err.(net.Error); ok && e.Timeout() {
			c.t.Fatalf("no reply within %s", harness.Timeout)
		}
		if err != nil {
			return strings.Join(lines, "\n")
		}
		line = strings.TrimSuffix(line, "\r\n")
		lines = append(lines, line)
		if len(line) < 4 || line[3] != '-' {
			return strings.Join(lines, "\n")
		}
	}
}

// command sends a line and returns the reply.
func (c *smtpClient) command(line string) string {
	c.t.Helper()
	c.send(line + "\r\n")
	return c.readReply()
}

// expect sends a line and checks that the reply starts with want.
func (c *smtpClient) expect(want, line string) {
	c.t.Helper()
	if got := c.command(line); !strings.HasPrefix(got, want) {
		c.t.Fatalf("%.80q was answered %q, want %s", line, got, want)
	}
}

func (c *smtpClient) hello() *smtpClient {
	c.t.Helper()
	c.expect("250-", "EHLO sender.pietersen.example")
	return c
}

// message is a message and its envelope.
type message struct {
	from   string
	to     []string
	params string // MAIL parameters, with a leading space
	body   []byte // lines end in CRLF
}

// newMessage returns a short message, which tests identify by its subject.
func newMessage(subject string, to ...string) message {
	return message{from: "anna@pietersen.example", to: to,
		body: fmt.Appendf(nil, "From: anna@pietersen.example\r\nTo: %s\r\nSubject: %s\r\n\r\nDear all,\r\n.\r\n..two dots\r\n", strings.Join(to, ", "), subject)}
}

// sendEnvelope sends MAIL and RCPT. It returns the first rejection, or "" if there is none.
func (c *smtpClient) sendEnvelope(m *message) string {
	c.t.Helper()
	if got := c.command("MAIL FROM:<" + m.from + ">" + m.params); !strings.HasPrefix(got, "250 ") {
		return got
	}
	for _, to := range m.to {
		if got := c.command("RCPT TO:<" + to + ">"); !strings.HasPrefix(got, "250 ") {
			return got
		}
	}
	return ""
}

// sendData sends a message with DATA and returns the last reply.
func (c *smtpClient) sendData(m message) string {
	c.t.Helper()
	if got := c.sendEnvelope(&m); got != "" {
		return got
	}
	if got := c.command("DATA"); !strings.HasPrefix(got, "354 ") {
		return got
	}
	c.write(dotStuff(m.body))
	c.send(".\r\n")
	return c.readReply()
}

// dotStuff doubles the dots at the starts of lines.
func dotStuff(b []byte) []byte {
	b = bytes.ReplaceAll(b, []byte("\r\n."), []byte("\r\n.."))
	if bytes.HasPrefix(b, []byte(".")) {
		b = append([]byte("."), b...)
	}
	return b
}

// sendBDAT sends a message as pipelined BDAT chunks that ignore line boundaries. It returns the first rejection or
// the last reply.
func (c *smtpClient) sendBDAT(m message) string {
	c.t.Helper()
	if got := c.sendEnvelope(&m); got != "" {
		return got
	}
	chunks := 0
	var wire bytes.Buffer
	for b, size := m.body, 1; len(b) > 0; size = size*7 + 3 {
		n := min(size, len(b))
		fmt.Fprintf(&wire, "BDAT %d\r\n%s", n, b[:n])
		b = b[n:]
		chunks++
	}
	wire.WriteString("BDAT 0 LAST\r\n")
	c.write(wire.Bytes())
	for range chunks {
		if got := c.readReply(); !strings.HasPrefix(got, "250 ") {
			return got
		}
	}
	return c.readReply()
}

// expectQueued checks that reply confirms a queued message, and returns its queue ID.
func expectQueued(t testing.TB, reply string) string {
	t.Helper()
	_, id, ok := strings.Cut(reply, " queued as ")
	if !ok || !strings.HasPrefix(reply, "250 2.0.0 ") {
		t.Fatalf("the message was not taken: %q", reply)
	}
	return id
}
