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
	mu      sync.Mutex // guards the rest
	next    int
	stored  map[int]int // by number: how often it was answered with 250
	arrived map[int]int // and how often the customer got it
	faults  []string    // what must not happen
	moved   int         // how often a sender went to another node
	longest time.Duration
}

func newLedger() *ledger { return &ledger{stored: map[int]int{}, arrived: map[int]int{}} }

func (l *ledger) fault(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.faults = append(l.faults, fmt.Sprintf(format, args...))
}

func (l *ledger) number() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.next++
	return l.next
}

// customer is the server of one customer, which takes all.
func (l *ledger) customer(t testing.TB) (address string) {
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
	say := func(text string) {
		fmt.Fprintf(w, "%s\r\n", text)
		if r.Buffered() == 0 {
			w.Flush()
		}
	}
	say("220 mail.customer.example ESMTP")
	for {
		c.SetDeadline(time.Now().Add(harness.Timeout))
		line, err := r.ReadString('\n')
		verb := strings.ToUpper(line[:min(4, len(line))])
		switch {
		case err != nil:
			return
		case verb == "EHLO":
			say("250-mail.customer.example\r\n250 PIPELINING")
		case verb == "DATA":
			say("354 go ahead")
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
			say("250 2.0.0 taken")
		case verb == "QUIT":
			say("221 2.0.0 bye")
			w.Flush()
			return
		default:
			say("250 2.0.0 ok")
		}
	}
}

// senders send to a fleet until stop is closed, as servers of the world do: who is
// refused a connection, or hears 421, takes the same message to the next node.
func (l *ledger) senders(f fleet, count int, stop <-chan struct{}) *sync.WaitGroup {
	var wg sync.WaitGroup
	for i := range count {
		wg.Go(func() {
			s := &sender{l: l, fleet: f, at: i, rnd: rand.New(rand.NewPCG(1, uint64(i)))}
			defer s.hangUp()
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
	l     *ledger
	fleet fleet
	at    int
	rnd   *rand.Rand
	conn  net.Conn
	r     *bufio.Reader
	left  int // messages until it hangs up
}

func (s *sender) hangUp() {
	if s.conn != nil {
		fmt.Fprint(s.conn, "QUIT\r\n")
		s.conn.Close()
		s.conn = nil
	}
}

// send brings one message to any node.
func (s *sender) send() {
	number := s.l.number()
	body := fmt.Sprintf("From: a@sender.example\r\nX-Number: %d\r\n\r\n%s\r\n", number, strings.Repeat("All work and no play.\r\n", 1+s.rnd.IntN(500)))
	began := time.Now()
	for range 3 * len(s.fleet) { // each is away for a moment only
		done, why := s.try(body)
		if done {
			s.l.mu.Lock()
			s.l.stored[number]++
			s.l.longest = max(s.l.longest, time.Since(began))
			s.l.mu.Unlock()
			return
		}
		if why != "" {
			s.l.fault("message %d at %s: %s", number, s.fleet[s.at%len(s.fleet)].Name(), why)
			s.hangUp()
			return
		}
		if s.conn != nil {
			s.conn.Close()
			s.conn = nil
		}
		s.at++
		s.l.mu.Lock()
		s.l.moved++
		s.l.mu.Unlock()
	}
	s.l.fault("message %d: no node takes it", number)
}

// try sends the message to the node at hand. Not done and no reason: to the next.
func (s *sender) try(body string) (done bool, why string) { return s.to("info@jansen.example", body) }

func (s *sender) to(recipient, body string) (done bool, why string) {
	if s.conn == nil {
		conn, err := net.DialTimeout("tcp", s.fleet[s.at%len(s.fleet)].SMTP(), 5*time.Second)
		if err != nil {
			return false, ""
		}
		s.conn, s.r, s.left = conn, bufio.NewReader(conn), 20
		if code := s.reply(); code != "220" {
			return false, unless421(code, "greeting")
		}
		if code := s.say("EHLO mail.sender.example"); code != "250" {
			return false, unless421(code, "EHLO")
		}
	}
	for _, step := range [][2]string{{"MAIL FROM:<a@sender.example>", "250"}, {"RCPT TO:<" + recipient + ">", "250"}, {"DATA", "354"}} {
		if code := s.say(step[0]); code != step[1] {
			return false, unless421(code, step[0])
		}
	}
	switch code := s.say(body + "."); code {
	case "250":
	case "":
		return false, "the connection ended instead of a reply to the message"
	default:
		return false, "the message was answered with " + code
	}
	if s.left--; s.left == 0 {
		s.hangUp()
	}
	return true, ""
}

// unless421 is what is wrong with a reply, or with none, before the message was sent:
// nothing, if a server of the world goes to the next.
func unless421(code, step string) string {
	if code == "421" || code == "" {
		return ""
	}
	return step + " was answered with " + code
}

func (s *sender) say(text string) (code string) {
	s.conn.SetDeadline(time.Now().Add(harness.Timeout))
	fmt.Fprintf(s.conn, "%s\r\n", text) // an error is met at the reply
	return s.reply()
}

// reply is the code of the next reply; empty: there is none.
func (s *sender) reply() string {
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

// jansen is the customer of all tests.
func (f fleet) jansen(t testing.TB, route string) {
	t.Helper()
	f[0].AddAccount(wire.Account{Login: "jansen", Route: route, Quota: 1 << 40})
	for _, s := range f { // a node may hear of it a moment later, and who reads it there waits for that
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
	for i, f := range l.faults {
		if i < 20 {
			t.Error(f)
		}
	}
	for n, times := range l.arrived {
		if times > 1 || l.stored[n] == 0 {
			t.Errorf("message %d was answered with 250 %d times and arrived %d times", n, l.stored[n], times)
		}
	}
	t.Logf("%d messages, %d times to the next node, the longest took %s", len(l.stored), l.moved, l.longest.Round(time.Millisecond))
}
