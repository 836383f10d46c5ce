package delivery

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// fakeMX is an SMTP server that can be scripted to misbehave.
type fakeMX struct {
	t            *testing.T
	banner       string   // with code; default "220 mail.jansen.example ESMTP"
	extensions   []string // EHLO keywords; nil if EHLO is not supported
	tls          *tls.Config
	strict       bool // a nested MAIL gets 503 instead of restarting the transaction
	unusualCodes bool // use nonstandard reply codes with the correct first digit
	delay        time.Duration

	// script can override the handling of a command by returning true. An empty reply sends nothing, and "drop"
	// closes the connection.
	script func(c *mxConn, line string) (reply string, ok bool)
	// onData returns the reply to the end of a message. If it is nil, the reply is 250.
	onData func(c *mxConn, m *receivedMessage) string

	mu       sync.Mutex // guards what follows
	messages []receivedMessage
	lines    []string // every command line
	conns    int
	maxOpen  int // peak number of concurrent connections
	l        net.Listener
	wg       sync.WaitGroup
	open     map[net.Conn]bool
}

type receivedMessage struct {
	from   string   // MAIL's arguments
	to     []string // RCPT's arguments
	body   string
	secure bool
}

var allExtensions = []string{"PIPELINING", "SIZE 52428800", "8BITMIME", "SMTPUTF8", "CHUNKING", "DSN", "ENHANCEDSTATUSCODES"}

var usualCodeRE = regexp.MustCompile(`(?m)^(250|220|354)\b`)

func extensionsExcept(keyword string) []string {
	var out []string
	for _, o := range allExtensions {
		if !strings.HasPrefix(o, keyword) {
			out = append(out, o)
		}
	}
	return out
}

// peakConns returns the peak number of concurrent connections.
func (m *fakeMX) peakConns() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.maxOpen
}

func (m *fakeMX) serve(l net.Listener) {
	m.l, m.open = l, map[net.Conn]bool{}
	m.wg.Go(func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			m.mu.Lock()
			m.conns++
			number := m.conns
			m.open[nc] = true
			m.maxOpen = max(m.maxOpen, len(m.open))
			m.mu.Unlock()
			m.wg.Go(func() {
				c := &mxConn{mx: m, nc: nc, r: bufio.NewReader(nc), n: number}
				c.run()
				nc.Close()
				m.mu.Lock()
				delete(m.open, nc)
				m.mu.Unlock()
			})
		}
	})
}

func (m *fakeMX) close() {
	m.l.Close()
	m.mu.Lock()
	for c := range m.open {
		c.Close()
	}
	m.mu.Unlock()
	m.wg.Wait()
}

func (m *fakeMX) received() []receivedMessage {
	m.mu.Lock()
	defer m.mu.Unlock()
	return append([]receivedMessage(nil), m.messages...)
}

func (m *fakeMX) connections() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.conns
}

func (m *fakeMX) setOnData(f func(*mxConn, *receivedMessage) string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.onData = f
}

func (m *fakeMX) transcript() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return strings.Join(m.lines, "\n")
}

// bodies returns the received bodies, trimmed and joined by spaces.
func (m *fakeMX) bodies() string {
	var out []string
	for _, a := range m.received() {
		out = append(out, strings.TrimSpace(a.body))
	}
	return strings.Join(out, " ")
}

type mxConn struct {
	mx            *fakeMX
	nc            net.Conn
	r             *bufio.Reader
	n             int // sequence number of the connection, starting at 1
	from          string
	inTransaction bool
	to            []string
	secure        bool
	count         int // messages received on this connection
}

func (c *mxConn) reply(s string) {
	time.Sleep(c.mx.delay)
	if c.mx.unusualCodes {
		s = usualCodeRE.ReplaceAllStringFunc(s, func(code string) string {
			return code[:1] + map[string]string{"250": "20", "220": "50", "354": "50"}[code]
		})
	}
	if s != "" {
		io.WriteString(c.nc, s+"\r\n")
	}
}

func (c *mxConn) run() {
	banner := c.mx.banner
	if banner == "" {
		banner = "220 mail.jansen.example ESMTP"
	}
	c.reply(banner)
	for {
		line, err := c.r.ReadString('\n')
		if err != nil {
			return
		}
		line = strings.TrimRight(line, "\r\n")
		c.mx.mu.Lock()
		c.mx.lines = append(c.mx.lines, line)
		c.mx.mu.Unlock()
		if c.mx.script != nil {
			if reply, ok := c.mx.script(c, line); ok {
				if reply == "drop" {
					return
				}
				c.reply(reply)
				continue
			}
		}
		if !c.command(line) {
			return
		}
	}
}

func (c *mxConn) command(line string) bool {
	verb, arg, _ := strings.Cut(line, " ")
	switch strings.ToUpper(verb) {
	case "EHLO":
		if c.mx.extensions == nil {
			c.reply("502 5.5.1 what?")
			return true
		}
		lines := append([]string{"mail.jansen.example hello"}, c.mx.extensions...)
		if c.mx.tls != nil && !c.secure {
			lines = append(lines, "STARTTLS")
		}
		for i, l := range lines {
			lines[i] = "250-" + l
		}
		lines[len(lines)-1] = "250 " + lines[len(lines)-1][4:]
		c.reply(strings.Join(lines, "\r\n"))
	case "HELO":
		c.reply("250 mail.jansen.example")
	case "STARTTLS":
		c.reply("220 go on")
		tc := tls.Server(c.nc, c.mx.tls)
		if tc.Handshake() != nil {
			time.Sleep(time.Millisecond) // as with TCP, the client's next write succeeds, and it then reads the alert
			return false
		}
		c.nc, c.r, c.secure = tc, bufio.NewReader(tc), true
	case "MAIL":
		if c.inTransaction && c.mx.strict {
			c.reply("503 5.5.1 nested MAIL")
			return true
		}
		c.inTransaction, c.from, c.to = true, strings.TrimPrefix(arg, "FROM:"), nil
		c.reply("250 2.1.0 sender ok")
	case "RCPT":
		if !c.inTransaction {
			c.reply("503 5.5.1 MAIL first")
			return true
		}
		c.to = append(c.to, strings.TrimPrefix(arg, "TO:"))
		c.reply("250 2.1.5 recipient ok")
	case "RSET":
		c.inTransaction, c.to = false, nil
		c.reply("250 2.0.0 reset")
	case "QUIT":
		c.mx.mu.Lock()
		delete(c.mx.open, c.nc) // the client may reconnect as soon as it has the reply
		c.mx.mu.Unlock()
		c.reply("221 2.0.0 bye")
		return false
	case "DATA":
		return c.data()
	case "BDAT":
		return c.bdat(arg)
	default:
		c.reply("500 5.5.2 unknown: " + strconv.Quote(line))
	}
	return true
}

func (c *mxConn) data() bool {
	if len(c.to) == 0 {
		c.reply("554 5.5.1 no valid recipients")
		return true
	}
	c.reply("354 go")
	var body bytes.Buffer
	for {
		line, err := c.r.ReadString('\n')
		if err != nil {
			return false
		}
		if line == ".\r\n" {
			break
		}
		body.WriteString(strings.TrimPrefix(line, "."))
	}
	return c.finishMessage(body.String())
}

func (c *mxConn) bdat(arg string) bool {
	size, last, _ := strings.Cut(arg, " ")
	n, err := strconv.Atoi(size)
	if err != nil || last != "LAST" {
		c.reply("501 5.5.4 BDAT what?")
		return true
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(c.r, body); err != nil {
		return false
	}
	if len(c.to) == 0 {
		c.reply("503 5.5.1 no valid recipients") // the transaction stays open
		return true
	}
	return c.finishMessage(string(body))
}

func (c *mxConn) finishMessage(body string) bool {
	a := receivedMessage{from: c.from, to: c.to, body: body, secure: c.secure}
	c.inTransaction, c.to = false, nil
	c.count++
	reply := fmt.Sprintf("250 2.0.0 ok %d", c.count)
	c.mx.mu.Lock()
	onData := c.mx.onData
	c.mx.mu.Unlock()
	if onData != nil {
		reply = onData(c, &a)
	}
	if strings.HasPrefix(reply, "250") || reply == "keep and drop" {
		c.mx.mu.Lock()
		c.mx.messages = append(c.mx.messages, a)
		c.mx.mu.Unlock()
	}
	if strings.HasSuffix(reply, "drop") {
		return false
	}
	c.reply(reply)
	return !strings.HasPrefix(reply, "421")
}
