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

// ledger records the outcome of each message.
type ledger struct {
	mu         sync.Mutex // guards the fields below
	next       int
	stored     map[int]int // number of 250 replies, by message number
	arrived    map[int]int // number of deliveries, by message number
	violations []string    // errors that audit reports
	failovers  int         // number of times a sender switched to another node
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

// startCustomer starts a customer's server that accepts all mail and records it in the ledger.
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

// startSenders starts count senders that send mail to the cluster until stop is closed. Like a real mail server, a
// sender tries the next node after a refused connection or a 421 reply.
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

// sender is an SMTP client with at most one connection, to the node selected by nodeIndex.
type sender struct {
	ledger    *ledger
	nodes     testCluster
	nodeIndex int
	rnd       *rand.Rand
	conn      net.Conn
	r         *bufio.Reader
	remaining int // messages left before it disconnects
}

func (s *sender) quit() {
	if s.conn != nil {
		fmt.Fprint(s.conn, "QUIT\r\n")
		s.conn.Close()
		s.conn = nil
	}
}

// send sends one message, failing over between the nodes, and records the outcome.
func (s *sender) send() {
	number := s.ledger.nextNumber()
	body := fmt.Sprintf("From: a@sender.example\r\nX-Number: %d\r\n\r\n%s\r\n", number, strings.Repeat("All work and no play.\r\n", 1+s.rnd.IntN(500)))
	start := time.Now()
	for range 3 * len(s.nodes) { // a node is down only briefly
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

// attempt sends a message to the current node. If it is not accepted and reason is empty, the caller should try the
// next node.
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

// failureReason describes an unexpected reply received before the message data was sent. It returns "" for a 421
// reply or a closed connection, after which a real sender would try the next node.
func failureReason(code, step string) string {
	if code == "421" || code == "" {
		return ""
	}
	return step + " was answered with " + code
}

func (s *sender) command(text string) (code string) {
	s.conn.SetDeadline(time.Now().Add(harness.Timeout))
	fmt.Fprintf(s.conn, "%s\r\n", text) // readReply detects a failed connection
	return s.readReply()
}

// readReply returns the code of the next reply, or "" if the connection failed.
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

// addCustomer adds the account jansen, which all tests use.
func (tc testCluster) addCustomer(t testing.TB, route string) {
	t.Helper()
	tc[0].AddAccount(wire.Account{Login: "jansen", Route: route, Quota: 1 << 40})
	for _, s := range tc { // a read waits until that node has applied the change
		if _, err := s.API.Domain(t.Context(), "jansen.example"); err != nil {
			t.Fatal(err)
		}
	}
}

// audit waits until all accepted messages have arrived, and reports violations and duplicates.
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
	time.Sleep(2 * time.Second) // allow time for duplicates to arrive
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
