package harness

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// DefaultReplyTimeout is the default for Load.ReplyTimeout.
const DefaultReplyTimeout = 3 * time.Minute

// Load is a set of SMTP senders that run from Start until Stop and record their messages in a Ledger.
type Load struct {
	Ledger             *Ledger
	Addrs              []string                       // server addresses; each connection picks one at random
	Accounts           int                            // number of recipient accounts: c0, c1 and so on
	Size               func(r *rand.Rand) int         // returns the size of the next message
	Pause              func(r *rand.Rand) int         // returns the milliseconds to pause after a batch; may be nil
	MaxMessagesPerConn int                            // 0 means unlimited; a BDAT batch counts as one
	NewRand            func(stream uint64) *rand.Rand // returns a separate generator for each sender
	ReplyTimeout       time.Duration                  // 0 means DefaultReplyTimeout

	next atomic.Int64 // latest message number
	stop chan struct{}
	wg   sync.WaitGroup
}

// RandomMessageSize returns a size typical of customer mail, from 1 KiB to 2 MiB.
func RandomMessageSize(r *rand.Rand) int {
	switch k := r.IntN(100); {
	case k < 80:
		return 1<<10 + r.IntN(19<<10)
	case k < 97:
		return 20<<10 + r.IntN(300<<10)
	default:
		return 320<<10 + r.IntN(1728<<10)
	}
}

// Start starts n senders. A sender that loses its connection reconnects and continues with a new message. The
// outcome of the interrupted message stays unknown, as it would for a real sender.
func (l *Load) Start(n int) {
	l.stop = make(chan struct{})
	for i := range n {
		r := l.NewRand(uint64(1000 + i))
		l.wg.Go(func() {
			for !l.isStopped() {
				l.runSession(r, i%3)
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
}

func (l *Load) isStopped() bool {
	select {
	case <-l.stop:
		return true
	default:
		return false
	}
}

// Stop stops the senders and waits for each to finish its current message.
func (l *Load) Stop() {
	close(l.stop)
	l.wg.Wait()
}

// SMTPClient is a low-level SMTP client connection.
type SMTPClient struct {
	net.Conn
	r       *bufio.Reader
	timeout time.Duration
}

// ReadReply reads one reply and returns its last line. It returns "" if the connection is lost or the read times
// out.
func (c *SMTPClient) ReadReply() string {
	for {
		c.SetReadDeadline(time.Now().Add(c.timeout))
		line, err := c.r.ReadString('\n')
		if err != nil {
			c.Close() // a late reply would be mistaken for the reply to another command
			return ""
		}
		if len(line) < 4 || line[3] != '-' {
			return strings.TrimSpace(line)
		}
	}
}

// Send sends text verbatim.
func (c *SMTPClient) Send(text string) { c.SendBytes([]byte(text)) }

// SendBytes sends parts verbatim, without copying them. Use it for message data, because copying dominates a
// sender's CPU time under the race detector.
func (c *SMTPClient) SendBytes(parts ...[]byte) {
	c.SetWriteDeadline(time.Now().Add(c.timeout))
	bufs := net.Buffers(parts)
	bufs.WriteTo(c.Conn) // the next ReadReply detects any error
}

// DialSMTP connects to addr and sends EHLO. On failure, c is nil and reply is the server's rejection, if there was
// one.
func DialSMTP(addr string, timeout time.Duration) (c *SMTPClient, reply string) {
	conn, err := net.DialTimeout("tcp", addr, timeout)
	if err != nil {
		return nil, ""
	}
	c = &SMTPClient{conn, bufio.NewReader(conn), timeout}
	if reply = c.ReadReply(); strings.HasPrefix(reply, "220") {
		c.Send("EHLO sender.pietersen.example\r\n")
		if reply = c.ReadReply(); strings.HasPrefix(reply, "250") {
			return c, reply
		}
	}
	conn.Close()
	return nil, reply
}

// runSession sends messages over one connection until it fails, MaxMessagesPerConn is reached or the load stops.
// Mode 0 waits for each reply, mode 1 pipelines the envelope, and mode 2 pipelines up to three whole messages with
// BDAT.
func (l *Load) runSession(r *rand.Rand, mode int) {
	timeout := l.ReplyTimeout
	if timeout == 0 {
		timeout = DefaultReplyTimeout
	}
	c, reply := DialSMTP(l.Addrs[r.IntN(len(l.Addrs))], timeout)
	if c == nil {
		if reply != "" {
			l.Ledger.RecordGreeting(reply)
		}
		return
	}
	defer c.Close()
	for n := 0; !l.isStopped() && (l.MaxMessagesPerConn == 0 || n < l.MaxMessagesPerConn); n++ {
		batch := 1
		if mode == 2 {
			batch += r.IntN(3)
		}
		var messages []*Message
		for range batch {
			messages = append(messages, l.newMessage(r))
		}
		ok := true
		switch mode {
		case 0:
			ok = l.sendLockstep(c, messages[0])
		case 1:
			ok = l.sendPipelined(c, messages[0])
		default:
			ok = l.sendBDAT(c, r, messages)
		}
		if !ok {
			return
		}
		if l.Pause != nil {
			time.Sleep(time.Duration(l.Pause(r)) * time.Millisecond)
		}
	}
	c.Send("QUIT\r\n")
	c.ReadReply()
}

// Message is a numbered test message to be sent.
type Message struct {
	N    int
	To   []string
	Body []byte
}

// NextNumber allocates a new message number.
func (l *Load) NextNumber() int { return int(l.next.Add(1)) }

func (l *Load) newMessage(r *rand.Rand) *Message {
	m := &Message{N: l.NextNumber()}
	rcpts := 1
	if r.IntN(5) == 0 {
		rcpts = 2 + r.IntN(3)
	}
	for _, i := range r.Perm(2 * l.Accounts)[:rcpts] {
		m.To = append(m.To, fmt.Sprintf("%s@c%d.example", []string{"info", "sales"}[i%2], i/2))
	}
	m.Body = l.Ledger.Compose(r, m.N, l.Size(r), m.To)
	return m
}

// RecordGreeting counts an error reply received in place of the greeting or the EHLO response.
func (l *Ledger) RecordGreeting(reply string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fields := strings.SplitN(reply, " ", 3)
	l.replies["greeting "+strings.Join(fields[:min(2, len(fields))], " ")]++
}

// sendLockstep sends m one command at a time, pausing briefly if the envelope is rejected. It reports whether the
// connection can be reused.
func (l *Load) sendLockstep(c *SMTPClient, m *Message) bool {
	commands := []string{"MAIL FROM:<anna@pietersen.example>\r\n"}
	for _, to := range m.To {
		commands = append(commands, "RCPT TO:<"+to+">\r\n")
	}
	for _, line := range append(commands, "DATA\r\n") {
		c.Send(line)
		if got := c.ReadReply(); !strings.HasPrefix(got, "2") && !strings.HasPrefix(got, "354") {
			return l.handleRejection(c, m, got)
		}
	}
	c.SendBytes(DotStuff(m.Body), []byte(".\r\n"))
	got := c.ReadReply()
	l.Ledger.RecordReply(m.N, got)
	return got != "" && !strings.HasPrefix(got, "421")
}

// handleRejection records a rejection that came before the message data, and resets the transaction. A 5xx reply is
// a violation. It reports whether the connection can be reused.
func (l *Load) handleRejection(c *SMTPClient, m *Message, got string) bool {
	l.Ledger.RecordReply(m.N, got)
	if strings.HasPrefix(got, "5") {
		l.Ledger.WithLock(func() {
			l.Ledger.RecordViolation("message %d was permanently rejected by %s at %s: %s", m.N, c.RemoteAddr(), time.Now().Format(time.StampMilli), got)
		})
	}
	if got == "" || strings.HasPrefix(got, "421") {
		return false
	}
	time.Sleep(50 * time.Millisecond)
	c.Send("RSET\r\n")
	return c.ReadReply() != ""
}

// sendPipelined is like sendLockstep, but pipelines MAIL, RCPT and DATA.
func (l *Load) sendPipelined(c *SMTPClient, m *Message) bool {
	var b strings.Builder
	b.WriteString("MAIL FROM:<anna@pietersen.example>\r\n")
	for _, to := range m.To {
		b.WriteString("RCPT TO:<" + to + ">\r\n")
	}
	c.Send(b.String() + "DATA\r\n")
	got := l.readEnvelopeReplies(c, m)
	last := c.ReadReply()
	if !strings.HasPrefix(last, "354") {
		if got == "" || last == "" {
			got = last
		}
		return l.handleRejection(c, m, got)
	}
	if got != "" { // 354 despite a rejection: RFC 2920 section 3.1 requires an empty message
		c.Send(".\r\n")
		c.ReadReply()
		return l.handleRejection(c, m, got)
	}
	c.SendBytes(DotStuff(m.Body), []byte(".\r\n"))
	last = c.ReadReply()
	l.Ledger.RecordReply(m.N, last)
	return last != "" && !strings.HasPrefix(last, "421")
}

// readEnvelopeReplies reads the replies to MAIL and RCPT and returns the first rejection, or "" if there is none.
// If some recipients are deferred and the others accepted, it returns "" and limits the ledger entry to the
// accepted ones.
func (l *Load) readEnvelopeReplies(c *SMTPClient, m *Message) (rejection string) {
	if got := c.ReadReply(); !strings.HasPrefix(got, "250") {
		rejection = got
	}
	var accepted []string
	deferral := ""
	for _, to := range m.To {
		switch got := c.ReadReply(); {
		case strings.HasPrefix(got, "250"):
			accepted = append(accepted, to)
		case strings.HasPrefix(got, "45"):
			deferral = cmp.Or(deferral, got)
		default:
			rejection = cmp.Or(rejection, got)
		}
	}
	if rejection != "" || len(accepted) == 0 {
		return cmp.Or(rejection, deferral)
	}
	if deferral != "" {
		l.Ledger.WithLock(func() { l.Ledger.entries[m.N].To = accepted })
	}
	return ""
}

// sendBDAT pipelines whole messages with BDAT, without waiting for replies in between. It reports whether the
// connection can be reused.
func (l *Load) sendBDAT(c *SMTPClient, r *rand.Rand, messages []*Message) bool {
	var b bytes.Buffer
	chunkCounts := make([]int, len(messages))
	for i, m := range messages {
		b.WriteString("MAIL FROM:<anna@pietersen.example> BODY=8BITMIME\r\n")
		for _, to := range m.To {
			b.WriteString("RCPT TO:<" + to + ">\r\n")
		}
		for rest := m.Body; len(rest) > 0; chunkCounts[i]++ {
			n := min(len(rest), 1+r.IntN(400<<10))
			last := ""
			if n == len(rest) {
				last = " LAST"
			}
			fmt.Fprintf(&b, "BDAT %d%s\r\n", n, last)
			b.Write(rest[:n])
			rest = rest[n:]
		}
		b.WriteString("RSET\r\n") // ends the transaction if it was rejected
	}
	sent := make(chan struct{})
	go func() { c.SendBytes(b.Bytes()); close(sent) }() // concurrently, or unread replies could block the server
	ok := true
	for i, m := range messages {
		got := l.readEnvelopeReplies(c, m)
		last := ""
		for range chunkCounts[i] {
			last = c.ReadReply()
			if got == "" && last != "" && !strings.HasPrefix(last, "250") {
				got = last
			}
		}
		if got == "" {
			got = last
		}
		l.Ledger.RecordReply(m.N, got)
		ok = c.ReadReply() != "" && ok && last != "" && !strings.HasPrefix(got, "421")
	}
	if !ok {
		c.Close()
	}
	<-sent
	return ok
}

// DotStuff doubles each dot at the start of a line.
func DotStuff(b []byte) []byte {
	b = bytes.ReplaceAll(b, []byte("\r\n."), []byte("\r\n.."))
	if bytes.HasPrefix(b, []byte(".")) {
		b = append([]byte("."), b...)
	}
	return b
}
