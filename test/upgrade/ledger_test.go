package upgrade

import (
	"bufio"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

// ledger knows what became of each message.
type ledger struct {
	mu         sync.Mutex // guards the rest
	next       int
	stored     map[int]int // by number: how often it was answered with 250
	arrived    map[int]int // and how often the customer got it
	violations []string    // what must not happen
	failovers  int         // how often a sender went to another node
	maxLatency time.Duration
}

func newLedger() *ledger { return &ledger{stored: map[int]int{}, arrived: map[int]int{}} }

func (l *ledger) recordViolation(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.violations = append(l.violations, fmt.Sprintf(format, args...))
}

func (l *ledger) nextNumber() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.next++
	return l.next
}

// startCustomer is the server of one customer, which takes all.
func (l *ledger) startCustomer(t testing.TB) (address string) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	t.Cleanup(func() { ln.Close(); wg.Wait() })
	wg.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { l.receive(c) })
		}
	})
	return ln.Addr().String()
}

func (l *ledger) receive(c net.Conn) {
	defer c.Close()
	r, w := bufio.NewReader(c), bufio.NewWriter(c)
	reply := func(text string) {
		fmt.Fprintf(w, "%s\r\n", text)
		if r.Buffered() == 0 {
			w.Flush()
		}
	}
	reply("220 mail.customer.example ESMTP")
	for {
		c.SetDeadline(time.Now().Add(harness.Timeout))
		line, err := r.ReadString('\n')
		verb := strings.ToUpper(line[:min(4, len(line))])
		switch {
		case err != nil:
			return
		case verb == "EHLO":
			reply("250-mail.customer.example\r\n250 PIPELINING")
		case verb == "DATA":
			reply("354 go ahead")
			w.Flush()
			number := 0
			for {
				line, err := r.ReadString('\n')
				if err != nil {
					return
				}
				fmt.Sscanf(line, "X-Number: %d", &number)
				if line == ".\r\n" {
					break
				}
			}
			l.mu.Lock()
			l.arrived[number]++
			l.mu.Unlock()
			reply("250 2.0.0 taken")
		case verb == "QUIT":
			reply("221 2.0.0 bye")
			w.Flush()
			return
		default:
			reply("250 2.0.0 ok")
		}
	}
}

// startSenders send to a fleet until stop is closed, as servers of the world do: who is
// refused a connection, or hears 421, takes the same message to the next node.
func (l *ledger) startSenders(tc testCluster, count int, stop <-chan struct{}) *sync.WaitGroup {
	var wg sync.WaitGroup
	for i := range count {
		wg.Go(func() {
			s := &sender{ledger: l, nodes: tc, nodeIndex: i, rnd: rand.New(rand.NewPCG(1, uint64(i)))}
			defer s.quit()
			for {
				select {
				case <-stop:
					return
				case <-time.After(time.Duration(s.rnd.IntN(20)) * time.Millisecond):
					s.send()
				}
			}
		})
	}
	return &wg
}

// sender is one connection, and the node to which it goes.
type sender struct {
	ledger    *ledger
	nodes     testCluster
	nodeIndex int
	rnd       *rand.Rand
	conn      net.Conn
	r         *bufio.Reader
	remaining int // messages until it hangs up
}

func (s *sender) quit() {
	if s.conn != nil {
		fmt.Fprint(s.conn, "QUIT\r\n")
		s.conn.Close()
		s.conn = nil
	}
}

// send brings one message to any node.
func (s *sender) send() {
	number := s.ledger.nextNumber()
	body := fmt.Sprintf("From: a@sender.example\r\nX-Number: %d\r\n\r\n%s\r\n", number, strings.Repeat("All work and no play.\r\n", 1+s.rnd.IntN(500)))
	start := time.Now()
	for range 3 * len(s.nodes) { // each is away for a moment only
		accepted, reason := s.attempt(body)
		if accepted {
			s.ledger.mu.Lock()
			s.ledger.stored[number]++
			s.ledger.maxLatency = max(s.ledger.maxLatency, time.Since(start))
			s.ledger.mu.Unlock()
			return
		}
		if reason != "" {
			s.ledger.recordViolation("message %d at %s: %s", number, s.nodes[s.nodeIndex%len(s.nodes)].Name(), reason)
			s.quit()
			return
		}
		if s.conn != nil {
			s.conn.Close()
			s.conn = nil
		}
		s.nodeIndex++
		s.ledger.mu.Lock()
		s.ledger.failovers++
		s.ledger.mu.Unlock()
	}
	s.ledger.recordViolation("message %d: no node takes it", number)
}

// attempt sends the message to the node at hand. Not done and no reason: to the next.
func (s *sender) attempt(body string) (accepted bool, reason string) {
	return s.sendTo("info@jansen.example", body)
}

func (s *sender) sendTo(recipient, body string) (accepted bool, reason string) {
	if s.conn == nil {
		conn, err := net.DialTimeout("tcp", s.nodes[s.nodeIndex%len(s.nodes)].SMTP(), 5*time.Second)
		if err != nil {
			return false, ""
		}
		s.conn, s.r, s.remaining = conn, bufio.NewReader(conn), 20
		if code := s.readReply(); code != "220" {
			return false, failureReason(code, "greeting")
		}
		if code := s.command("EHLO mail.sender.example"); code != "250" {
			return false, failureReason(code, "EHLO")
		}
	}
	for _, step := range [][2]string{{"MAIL FROM:<a@sender.example>", "250"}, {"RCPT TO:<" + recipient + ">", "250"}, {"DATA", "354"}} {
		if code := s.command(step[0]); code != step[1] {
			return false, failureReason(code, step[0])
		}
	}
	switch code := s.command(body + "."); code {
	case "250":
	case "":
		return false, "the connection ended instead of a reply to the message"
	default:
		return false, "the message was answered with " + code
	}
	if s.remaining--; s.remaining == 0 {
		s.quit()
	}
	return true, ""
}

// failureReason is what is wrong with a reply, or with none, before the message was sent:
// nothing, if a server of the world goes to the next.
func failureReason(code, step string) string {
	if code == "421" || code == "" {
		return ""
	}
	return step + " was answered with " + code
}

func (s *sender) command(text string) (code string) {
	s.conn.SetDeadline(time.Now().Add(harness.Timeout))
	fmt.Fprintf(s.conn, "%s\r\n", text) // an error is met at the reply
	return s.readReply()
}

// readReply is the code of the next reply; empty: there is none.
func (s *sender) readReply() string {
	s.conn.SetDeadline(time.Now().Add(harness.Timeout))
	for {
		line, err := s.r.ReadString('\n')
		if err != nil || len(line) < 4 {
			return ""
		}
		if line[3] != '-' {
			return line[:3]
		}
	}
}

// addCustomer is the customer of all tests.
func (tc testCluster) addCustomer(t testing.TB, route string) {
	t.Helper()
	tc[0].AddAccount(wire.Account{Login: "jansen", Route: route, Quota: 1 << 40})
	for _, s := range tc { // a node may hear of it a moment later, and who reads it there waits for that
		if _, err := s.API.Domain(t.Context(), "jansen.example"); err != nil {
			t.Fatal(err)
		}
	}
}

// audit waits for all that was stored, and says what else happened.
func (l *ledger) audit(t testing.TB) {
	t.Helper()
	harness.Retry(t, "all that was stored arrives", func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		for n := range l.stored {
			if l.arrived[n] == 0 {
				return fmt.Errorf("message %d of %d has not", n, len(l.stored))
			}
		}
		return nil
	})
	time.Sleep(2 * time.Second) // in which a second copy may come
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, v := range l.violations {
		if i < 20 {
			t.Error(v)
		}
	}
	for n, count := range l.arrived {
		if count > 1 || l.stored[n] == 0 {
			t.Errorf("message %d was answered with 250 %d times and arrived %d times", n, l.stored[n], count)
		}
	}
	t.Logf("%d messages, %d times to the next node, the longest took %s", len(l.stored), l.failovers, l.maxLatency.Round(time.Millisecond))
}
