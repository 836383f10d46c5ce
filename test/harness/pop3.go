package harness

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"strings"
	"time"
)

// Collector is a client of POP3. After an error, which it keeps, it does nothing.
type Collector struct {
	net.Conn
	Err error

	r *bufio.Reader
}

// Collect logs in. The connection is to be closed, and ends by itself after patience.
func Collect(addr, name, password string, patience time.Duration) *Collector {
	c := &Collector{}
	if c.Conn, c.Err = net.DialTimeout("tcp", addr, patience); c.Err != nil {
		return c
	}
	c.SetDeadline(time.Now().Add(patience))
	c.r = bufio.NewReaderSize(c.Conn, 16<<10)
	c.Hear()
	c.Say("USER " + name)
	c.Say("PASS " + password)
	return c
}

// Close hangs up without a word.
func (c *Collector) Close() error {
	if c.Conn == nil {
		return nil
	}
	return c.Conn.Close()
}

// Put sends commands, and waits for no answer.
func (c *Collector) Put(lines ...string) {
	if c.Err == nil {
		_, c.Err = c.Write([]byte(strings.Join(lines, "\r\n") + "\r\n"))
	}
}

// Hear gives what stands behind +OK. Another answer is an error.
func (c *Collector) Hear() string {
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

// Say is Put and Hear.
func (c *Collector) Say(line string) string {
	c.Put(line)
	return c.Hear()
}

// Lines reads an answer of many lines, up to its dot.
func (c *Collector) Lines() (text []byte) {
	for c.Hear(); c.Err == nil; {
		var line []byte
		if line, c.Err = c.r.ReadSlice('\n'); string(line) == ".\r\n" {
			return text
		}
		text = append(text, bytes.TrimPrefix(line, []byte("."))...)
	}
	return nil
}

// Identifiers are those of all messages, in order.
func (c *Collector) Identifiers() (all []string) {
	c.Put("UIDL")
	for line := range strings.Lines(string(c.Lines())) {
		_, id, _ := strings.Cut(strings.TrimSpace(line), " ")
		all = append(all, id)
	}
	return all
}

// Retrieve gives message n.
func (c *Collector) Retrieve(n int) []byte {
	c.Put(fmt.Sprint("RETR ", n))
	return c.Lines()
}
