package harness

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"strings"
	"time"
)

// POP3Client is a POP3 client. It stores the first error in Err, after which commands do nothing.
type POP3Client struct {
	net.Conn
	Err error

	r *bufio.Reader
}

// DialPOP3 connects to addr and logs in. timeout applies to the whole session. The caller must close the client.
func DialPOP3(addr, name, password string, timeout time.Duration) *POP3Client {
	c := &POP3Client{}
	if c.Conn, c.Err = net.DialTimeout("tcp", addr, timeout); c.Err != nil {
		return c
	}
	c.SetDeadline(time.Now().Add(timeout))
	c.r = bufio.NewReaderSize(c.Conn, 16<<10)
	c.ReadReply()
	c.Command("USER " + name)
	c.Command("PASS " + password)
	return c
}

// Close closes the connection without sending QUIT.
func (c *POP3Client) Close() error {
	if c.Conn == nil {
		return nil
	}
	return c.Conn.Close()
}

// Send sends commands without waiting for responses.
func (c *POP3Client) Send(lines ...string) {
	if c.Err == nil {
		_, c.Err = c.Write([]byte(strings.Join(lines, "\r\n") + "\r\n"))
	}
}

// ReadReply reads a status line and returns the text after +OK. Any other response sets Err.
func (c *POP3Client) ReadReply() string {
	if c.Err != nil {
		return ""
	}
	line, err := c.r.ReadString('\n')
	rest, ok := strings.CutPrefix(line, "+OK")
	if c.Err = err; err == nil && !ok {
		c.Err = fmt.Errorf("the server says %s", strings.TrimSpace(line))
	}
	return strings.TrimSpace(rest)
}

// Command sends one command and returns the result of ReadReply.
func (c *POP3Client) Command(line string) string {
	c.Send(line)
	return c.ReadReply()
}

// ReadMultiline reads a multiline response and returns its data with dot-stuffing removed.
func (c *POP3Client) ReadMultiline() (data []byte) {
	for c.ReadReply(); c.Err == nil; {
		var line []byte
		if line, c.Err = c.r.ReadSlice('\n'); string(line) == ".\r\n" {
			return data
		}
		data = append(data, bytes.TrimPrefix(line, []byte("."))...)
	}
	return nil
}

// UIDs returns the unique IDs of all messages, in order.
func (c *POP3Client) UIDs() (uids []string) {
	c.Send("UIDL")
	for line := range strings.Lines(string(c.ReadMultiline())) {
		_, id, _ := strings.Cut(strings.TrimSpace(line), " ")
		uids = append(uids, id)
	}
	return uids
}

// Retrieve returns message n.
func (c *POP3Client) Retrieve(n int) []byte {
	c.Send(fmt.Sprint("RETR ", n))
	return c.ReadMultiline()
}
