package harness

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"strings"
	"time"
)

// POP3Client is a client of POP3. After an error, which it keeps, it does nothing.
type POP3Client struct {
	net.Conn
	Err error

	r *bufio.Reader
}

// DialPOP3 logs in. The connection is to be closed, and ends by itself after patience.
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

// Close hangs up without a word.
func (c *POP3Client) Close() error {
	if c.Conn == nil {
		return nil
	}
	return c.Conn.Close()
}

// Send sends commands, and waits for no answer.
func (c *POP3Client) Send(lines ...string) {
	if c.Err == nil {
		_, c.Err = c.Write([]byte(strings.Join(lines, "\r\n") + "\r\n"))
	}
}

// ReadReply gives what stands behind +OK. Another answer is an error.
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

// Command is Put and Hear.
func (c *POP3Client) Command(line string) string {
	c.Send(line)
	return c.ReadReply()
}

// ReadMultiline reads an answer of many lines, up to its dot.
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

// UIDs are those of all messages, in order.
func (c *POP3Client) UIDs() (uids []string) {
	c.Send("UIDL")
	for line := range strings.Lines(string(c.ReadMultiline())) {
		_, id, _ := strings.Cut(strings.TrimSpace(line), " ")
		uids = append(uids, id)
	}
	return uids
}

// Retrieve gives message n.
func (c *POP3Client) Retrieve(n int) []byte {
	c.Send(fmt.Sprint("RETR ", n))
	return c.ReadMultiline()
}
