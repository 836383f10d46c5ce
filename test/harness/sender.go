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

// Patience is how long a sender waits for a reply, if nothing else is said.
const Patience = 3 * time.Minute

// Load is senders at work, from Send until End.
type Load struct {
	Ledger   *Ledger
	Addrs    []string                     // of servers; each connection goes to one of them
	Logins   int                          // of customers, c0 and on
	Size     func(r *rand.Rand) int       // of the next message
	Pause    func(r *rand.Rand) int       // milliseconds after a batch; nil: none
	Most     int                          // messages on one connection; 0: no limit
	Chance   func(part uint64) *rand.Rand // a stream of its own for each sender
	Patience time.Duration                // the longest wait for a reply; 0: Patience

	next atomic.Int64 // message numbers
	stop chan struct{}
	wg   sync.WaitGroup
}

// Sizes are those of a customer's mail, 1 KiB to 2 MiB.
func Sizes(r *rand.Rand) int {
	switch k := r.IntN(100); {
	case k < 80:
		return 1<<10 + r.IntN(19<<10)
	case k < 97:
		return 20<<10 + r.IntN(300<<10)
	default:
		return 320<<10 + r.IntN(1728<<10)
	}
}

// Send begins n senders. One that loses its connection connects again and goes on
// with the next message: of the one before it does not know, as a real sender
// would not.
func (l *Load) Send(n int) {
	l.stop = make(chan struct{})
	for i := range n {
		r := l.Chance(uint64(1000 + i))
		l.wg.Go(func() {
			for !l.ended() {
				l.converse(r, i%3)
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
}

func (l *Load) ended() bool {
	select {
	case <-l.stop:
		return true
	default:
		return false
	}
}

// Stop lets each sender finish the message that it is at.
func (l *Load) Stop() {
	close(l.stop)
	l.wg.Wait()
}

// Talk is a connection to the server.
type Talk struct {
	net.Conn
	r        *bufio.Reader
	patience time.Duration
}

// Reply reads one reply and gives its last line; empty: the server hung up.
func (c *Talk) Reply() string {
	for {
		c.SetReadDeadline(time.Now().Add(c.patience))
		line, err := c.r.ReadString('\n')
		if err != nil {
			c.Close() // a reply that comes later would be taken for one to another command
			return ""
		}
		if len(line) < 4 || line[3] != '-' {
			return strings.TrimSpace(line)
		}
	}
}

// Say sends text as it is.
func (c *Talk) Say(text string) { c.Put([]byte(text)) }

// Put sends bytes as they are. Whole messages go this way: to copy them costs most of what
// a sender does under the race detector.
func (c *Talk) Put(parts ...[]byte) {
	c.SetWriteDeadline(time.Now().Add(c.patience))
	all := net.Buffers(parts)
	all.WriteTo(c.Conn) // an error is met at the next reply
}

// Enter connects and says EHLO; nil: it was not possible, and reply says why.
func Enter(addr string, patience time.Duration) (c *Talk, reply string) {
	conn, err := net.DialTimeout("tcp", addr, patience)
	if err != nil {
		return nil, ""
	}
	c = &Talk{conn, bufio.NewReader(conn), patience}
	if reply = c.Reply(); strings.HasPrefix(reply, "220") {
		c.Say("EHLO sender.pietersen.example\r\n")
		if reply = c.Reply(); strings.HasPrefix(reply, "250") {
			return c, reply
		}
	}
	conn.Close()
	return nil, reply
}

// converse sends messages over one connection until it breaks or the load ends:
// kind 0 waits for each reply, 1 sends envelopes in one piece, 2 sends up to three
// whole messages in chunks before it reads the first reply.
func (l *Load) converse(r *rand.Rand, kind int) {
	patience := l.Patience
	if patience == 0 {
		patience = Patience
	}
	c, reply := Enter(l.Addrs[r.IntN(len(l.Addrs))], patience)
	if c == nil {
		if reply != "" {
			l.Ledger.Greeted(reply)
		}
		return
	}
	defer c.Close()
	for n := 0; !l.ended() && (l.Most == 0 || n < l.Most); n++ {
		batch := 1
		if kind == 2 {
			batch += r.IntN(3)
		}
		var letters []*Letter
		for range batch {
			letters = append(letters, l.letter(r))
		}
		good := true
		switch kind {
		case 0:
			good = l.slow(c, letters[0])
		case 1:
			good = l.data(c, letters[0])
		default:
			good = l.chunks(c, r, letters)
		}
		if !good {
			return
		}
		if l.Pause != nil {
			time.Sleep(time.Duration(l.Pause(r)) * time.Millisecond)
		}
	}
	c.Say("QUIT\r\n")
	c.Reply()
}

// Letter is one message on its way in.
type Letter struct {
	N    int
	To   []string
	Body []byte
}

// Next is the number of a new message.
func (l *Load) Next() int { return int(l.next.Add(1)) }

func (l *Load) letter(r *rand.Rand) *Letter {
	m := &Letter{N: l.Next()}
	rcpts := 1
	if r.IntN(5) == 0 {
		rcpts = 2 + r.IntN(3)
	}
	for _, i := range r.Perm(2 * l.Logins)[:rcpts] {
		m.To = append(m.To, fmt.Sprintf("%s@c%d.example", []string{"info", "sales"}[i%2], i/2))
	}
	m.Body = l.Ledger.Compose(r, m.N, l.Size(r), m.To)
	return m
}

// Greeted enters what was said instead of a greeting.
func (l *Ledger) Greeted(reply string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	words := strings.SplitN(reply, " ", 3)
	l.replies["greeting "+strings.Join(words[:min(2, len(words))], " ")]++
}

// slow says one command at a time. A sender that is refused waits a little. It
// reports whether the connection can go on.
func (l *Load) slow(c *Talk, m *Letter) bool {
	commands := []string{"MAIL FROM:<anna@pietersen.example>\r\n"}
	for _, to := range m.To {
		commands = append(commands, "RCPT TO:<"+to+">\r\n")
	}
	for _, line := range append(commands, "DATA\r\n") {
		c.Say(line)
		if got := c.Reply(); !strings.HasPrefix(got, "2") && !strings.HasPrefix(got, "354") {
			return l.refused(c, m, got)
		}
	}
	c.Put(Stuffed(m.Body), []byte(".\r\n"))
	got := c.Reply()
	l.Ledger.Answer(m.N, got)
	return got != "" && !strings.HasPrefix(got, "421")
}

// refused enters a refusal before the message was sent.
func (l *Load) refused(c *Talk, m *Letter, got string) bool {
	l.Ledger.Answer(m.N, got)
	if strings.HasPrefix(got, "5") {
		l.Ledger.With(func() {
			l.Ledger.Fault("message %d was permanently rejected by %s at %s: %s", m.N, c.RemoteAddr(), time.Now().Format(time.StampMilli), got)
		})
	}
	if got == "" || strings.HasPrefix(got, "421") {
		return false
	}
	time.Sleep(50 * time.Millisecond)
	c.Say("RSET\r\n")
	return c.Reply() != ""
}

// data sends the envelope and DATA in one piece.
func (l *Load) data(c *Talk, m *Letter) bool {
	var b strings.Builder
	b.WriteString("MAIL FROM:<anna@pietersen.example>\r\n")
	for _, to := range m.To {
		b.WriteString("RCPT TO:<" + to + ">\r\n")
	}
	c.Say(b.String() + "DATA\r\n")
	got := l.envelope(c, m)
	last := c.Reply()
	if !strings.HasPrefix(last, "354") {
		if got == "" || last == "" {
			got = last
		}
		return l.refused(c, m, got)
	}
	if got != "" { // a 354 all the same: RFC 2920 section 3.1 wants an empty message
		c.Say(".\r\n")
		c.Reply()
		return l.refused(c, m, got)
	}
	c.Put(Stuffed(m.Body), []byte(".\r\n"))
	last = c.Reply()
	l.Ledger.Answer(m.N, last)
	return last != "" && !strings.HasPrefix(last, "421")
}

// envelope reads the replies to MAIL and RCPT and gives the first refusal. Where some recipients are put off and
// others taken, that is none: the message is for these.
func (l *Load) envelope(c *Talk, m *Letter) (refusal string) {
	if got := c.Reply(); !strings.HasPrefix(got, "250") {
		refusal = got
	}
	var taken []string
	later := ""
	for _, to := range m.To {
		switch got := c.Reply(); {
		case strings.HasPrefix(got, "250"):
			taken = append(taken, to)
		case strings.HasPrefix(got, "45"):
			later = cmp.Or(later, got)
		default:
			refusal = cmp.Or(refusal, got)
		}
	}
	if refusal != "" || len(taken) == 0 {
		return cmp.Or(refusal, later)
	}
	if later != "" {
		l.Ledger.With(func() { l.Ledger.entries[m.N].To = taken })
	}
	return ""
}

// chunks sends whole messages with BDAT, all before the first reply.
func (l *Load) chunks(c *Talk, r *rand.Rand, letters []*Letter) bool {
	var b bytes.Buffer
	cuts := make([]int, len(letters))
	for i, m := range letters {
		b.WriteString("MAIL FROM:<anna@pietersen.example> BODY=8BITMIME\r\n")
		for _, to := range m.To {
			b.WriteString("RCPT TO:<" + to + ">\r\n")
		}
		for rest := m.Body; len(rest) > 0; cuts[i]++ {
			n := min(len(rest), 1+r.IntN(400<<10))
			last := ""
			if n == len(rest) {
				last = " LAST"
			}
			fmt.Fprintf(&b, "BDAT %d%s\r\n", n, last)
			b.Write(rest[:n])
			rest = rest[n:]
		}
		b.WriteString("RSET\r\n") // ends what was refused
	}
	sent := make(chan struct{})
	go func() { c.Put(b.Bytes()); close(sent) }() // the replies may fill the line meanwhile
	good := true
	for i, m := range letters {
		got := l.envelope(c, m)
		last := ""
		for range cuts[i] {
			last = c.Reply()
			if got == "" && last != "" && !strings.HasPrefix(last, "250") {
				got = last
			}
		}
		if got == "" {
			got = last
		}
		l.Ledger.Answer(m.N, got)
		good = c.Reply() != "" && good && last != "" && !strings.HasPrefix(got, "421")
	}
	if !good {
		c.Close()
	}
	<-sent
	return good
}

// Stuffed doubles the dots at the starts of lines.
func Stuffed(b []byte) []byte {
	b = bytes.ReplaceAll(b, []byte("\r\n."), []byte("\r\n.."))
	if bytes.HasPrefix(b, []byte(".")) {
		b = append([]byte("."), b...)
	}
	return b
}
