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

// smtpClient is a client that says SMTP word by word, rightly or wrongly.
type smtpClient struct {
	t    testing.TB
	conn net.Conn
	r    *bufio.Reader
}

// connect connects and reads the greeting.
func connect(t testing.TB, addr string) *smtpClient {
	t.Helper()
	c := dial(t, addr)
	if got := c.readReply(); !strings.HasPrefix(got, "220 ") {
		t.Fatalf("greeting %q", got)
	}
	return c
}

// dial only connects.
func dial(t testing.TB, addr string) *smtpClient {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return &smtpClient{t: t, conn: conn, r: bufio.NewReader(conn)}
}

// send puts octets on the wire. A server that does not take them any more is met
// at the next reply.
func (c *smtpClient) send(s string) { c.write([]byte(s)) }

func (c *smtpClient) write(b []byte) error {
	c.conn.SetWriteDeadline(time.Now().Add(harness.Timeout))
	_, err := c.conn.Write(b)
	return err
}

// readReply reads one reply, its lines separated by "\n". Empty: the server has hung
// up.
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

// command sends a line and gives the reply.
func (c *smtpClient) command(line string) string {
	c.t.Helper()
	c.send(line + "\r\n")
	return c.readReply()
}

// expect says a line whose reply must begin with want.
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
	params string // of MAIL, with a blank in front
	body   []byte // lines end in CRLF
}

// newMessage is a letter of a few lines. The subject says which it is.
func newMessage(subject string, to ...string) message {
	return message{from: "anna@pietersen.example", to: to,
		body: fmt.Appendf(nil, "From: anna@pietersen.example\r\nTo: %s\r\nSubject: %s\r\n\r\nDear all,\r\n.\r\n..two dots\r\n", strings.Join(to, ", "), subject)}
}

// sendEnvelope says MAIL and RCPT; the first refusal is the result.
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

// sendData hands a letter over with DATA and gives the last reply.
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

// sendBDAT hands a letter over in chunks that are cut without regard to its lines,
// all on the way before the first is answered.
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

// expectQueued checks that a message was queued, and gives its ID.
func expectQueued(t testing.TB, reply string) string {
	t.Helper()
	_, id, ok := strings.Cut(reply, " queued as ")
	if !ok || !strings.HasPrefix(reply, "250 2.0.0 ") {
		t.Fatalf("the message was not taken: %q", reply)
	}
	return id
}
