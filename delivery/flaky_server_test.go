package delivery

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// rejectAndDisconnect is a script that permanently rejects the recipient bad@ and then disconnects.
func rejectAndDisconnect(c *mxConn, line string) (string, bool) {
	if !strings.HasPrefix(line, "RCPT TO:<bad@") {
		return "", false
	}
	c.reply("550 5.1.1 no such user")
	return "drop", true
}

func TestARefusalCountsThoughTheServerHangsUpWithIt(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = rejectAndDisconnect
		f.addCustomer(m)
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "1\r\n", "bad@jansen.example")
		f.enqueueFor("jansen", "2\r\n")
		f.enqueueFor("jansen", "3\r\n", "info@jansen.example", "bad@jansen.example", "sales@jansen.example")
		f.enqueueFor("jansen", "4\r\n")
		f.scheduler.Pause(false)
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 0)
		if got := m.bodies(); got != "2 3 4" || len(m.received()[1].to) != 2 || len(f.pendingDSNs()) != 2 {
			t.Fatalf("%+v\nowed: %+v", m.received(), f.pendingDSNs())
		}
	})
}

func TestServerThatTakesOneMessageOnEachConnection(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.onData = func(c *mxConn, _ *receivedMessage) string {
			c.reply("250 2.0.0 ok")
			return "keep and drop"
		}
		f.addCustomer(m)
		f.scheduler.Pause(true)
		for i := range 8 {
			f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i))
		}
		f.scheduler.Pause(false)
		f.advance(2 * time.Minute)
		f.wantQueued(customerQueue, 0)
		if got := m.bodies(); got != "0 1 2 3 4 5 6 7" || m.connections() != 8 {
			t.Fatal(got, m.connections())
		}
		if q := f.accountQueue("jansen"); q.Failing || q.LastOutcome != spool.OutcomeDone {
			t.Fatalf("%+v", q)
		}
	})
}

func TestServerThatHangsUpAtEverythingIsLeftAlone(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = func(_ *mxConn, line string) (string, bool) { return "drop", strings.HasPrefix(line, "MAIL") }
		f.addCustomer(m)
		f.scheduler.Pause(true)
		for range 10 {
			f.enqueueFor("jansen", "x\r\n")
		}
		f.scheduler.Pause(false)
		f.advance(4 * time.Second)
		if n := m.connections(); n != plan.ErrorBudget {
			t.Fatalf("%d connections before the first pause", n)
		}
		f.advance(19 * time.Minute)
		f.wantQueued(customerQueue, 10)
		// Each message is offered once, and one at each of the remaining five fast retries.
		if q := f.accountQueue("jansen"); m.connections() != 15 || q.LastOutcome != spool.OutcomeLost {
			t.Fatalf("%d connections; %+v", m.connections(), q)
		}
	})
}

func TestRecipientsThatWereTooManyGetATransactionOfTheirOwn(t *testing.T) {
	for _, rejection := range []string{"552 too many recipients", "452 4.5.3 too many recipients"} {
		forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
			m.script = func(c *mxConn, line string) (string, bool) {
				if strings.HasPrefix(line, "RCPT TO:<full@") {
					return "552 mailbox full", true
				}
				return rejection, strings.HasPrefix(line, "RCPT") && len(c.to) == 2
			}
			f.addCustomer(m)
			f.enqueueFor("jansen", "x\r\n", "a@jansen.example", "b@jansen.example", "c@jansen.example", "full@jansen.example", "d@jansen.example")
			f.advance(time.Minute)
			if got := m.received(); len(got) != 2 || len(got[1].to) != 2 {
				t.Fatalf("%+v", got)
			}
			if to := f.wantQueued(customerQueue, 1)[0].To; len(to) != 1 || to[0].Address != "full@jansen.example" {
				t.Fatalf("still queued: %+v", to)
			}
		})
	}
}

var flakySeed = flag.Uint64("flaky-seed", 0, "the only seed for TestFlakyServers; 0: several")

// flakyServer randomly accepts, refuses, stalls or disconnects at any step. It records its final reply for each
// recipient.
type flakyServer struct {
	t       *testing.T
	mu      sync.Mutex // guards what follows
	rng     *rand.Rand
	healthy bool
	replies map[string]string // final replies, keyed by "sender recipient"
}

// nextFault chooses the fault for one command: a replacement reply, if any, and whether to disconnect.
func (s *flakyServer) nextFault() (reply string, disconnect bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.healthy {
		return "", false
	}
	switch s.rng.IntN(60) {
	case 0:
		return "", true
	case 1:
		return "421 4.3.2 not now", true
	case 2:
		return "451 4.3.0 later", false
	case 3:
		return "451 4.3.0 later", true
	case 4:
		return "never", true
	case 5, 6:
		return "no", false
	case 7, 8:
		return "no", true
	case 9:
		return "then", true
	}
	return "", false
}

// recordReply records a final reply, and fails the test if the recipient was already accepted. A rejected recipient
// may be retried, because the server may still be unproven.
func (s *flakyServer) recordReply(from, to, reply string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	id := from + " " + to
	if prev := s.replies[id]; strings.HasPrefix(prev, "2") {
		s.t.Errorf("%s: %q, after %q", id, reply, prev)
	}
	s.replies[id] = reply
}

func extractAddress(arg string) string {
	_, s, _ := strings.Cut(arg, "<")
	s, _, _ = strings.Cut(s, ">")
	return s
}

func (s *flakyServer) script(c *mxConn, line string) (string, bool) {
	verb, _, _ := strings.Cut(line, " ")
	if verb == "BDAT" || verb == "QUIT" || verb == "RSET" {
		return "", false
	}
	reply, disconnect := s.nextFault()
	switch reply {
	case "never":
		time.Sleep(3 * time.Hour)
		return "drop", true
	case "no", "then":
		if verb != "RCPT" || !c.inTransaction || reply == "then" {
			return "", false
		}
		reply = "550 5.1.1 no such user"
		s.recordReply(extractAddress(c.from), extractAddress(line), reply)
	case "":
		if !disconnect {
			return "", false
		}
	}
	if disconnect {
		c.reply(reply)
		return "drop", true
	}
	return reply, true
}

func (s *flakyServer) onData(c *mxConn, a *receivedMessage) string {
	reply, disconnect := s.nextFault()
	switch {
	case reply == "never":
		time.Sleep(3 * time.Hour)
		return "keep and drop"
	case reply == "" && disconnect:
		return "keep and drop"
	case reply == "no":
		reply = "554 5.6.0 a virus"
	case reply == "" || reply == "then":
		reply = "250 2.0.0 ok"
	}
	if reply[0] != '4' {
		for _, to := range a.to {
			s.recordReply(extractAddress(a.from), extractAddress(to), reply)
		}
	}
	if !disconnect {
		return reply
	}
	c.reply(reply)
	if reply[0] == '2' {
		return "keep and drop"
	}
	return "drop"
}

// Regardless of the server's faults, sessions must end and every reply must count. An acknowledged message must not
// be sent again, and all mail must eventually be delivered or bounced.
func TestFlakyServers(t *testing.T) {
	tier.LongUnderRace(t)
	seeds := []uint64{*flakySeed}
	if *flakySeed == 0 {
		seeds = nil
		for i := range uint64(40) {
			seeds = append(seeds, i+1)
		}
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 3))
			withFixture(t, func(t *testing.T, f *fixture) { runFlakyServer(t, f, rng) }, func(c *Config) {
				c.ConnectionsPerAccount = 1 + rng.IntN(3)
				c.WindowMessages = 1 + rng.IntN(20)
				c.Linger = time.Duration(rng.IntN(2)) * 200 * time.Millisecond
				c.CommandTimeout, c.DataTimeout = 20*time.Second, 40*time.Second
			})
		})
	}
}

func runFlakyServer(t *testing.T, f *fixture, rng *rand.Rand) {
	// The server needs its own RNG, because it runs concurrently with the test.
	s := &flakyServer{t: t, rng: rand.New(rand.NewPCG(rng.Uint64(), 4)), replies: map[string]string{}}
	m := &fakeMX{script: s.script, onData: s.onData, strict: rng.IntN(2) == 0, delay: time.Duration(rng.IntN(3)) * 10 * time.Millisecond}
	for _, offer := range allExtensions {
		if rng.IntN(3) > 0 {
			m.extensions = append(m.extensions, offer)
		}
	}
	if rng.IntN(8) == 0 {
		m.banner = "220 ****************"
	}
	f.addCustomer(m)
	var all []string
	for n := range 30 {
		from := fmt.Sprintf("%d@example.net", n)
		to := []string{"a@jansen.example", "b@jansen.example", "c@jansen.example"}[:1+rng.IntN(3)]
		for _, a := range to {
			all = append(all, from+" "+a)
		}
		f.enqueue(customerQueue, mail.Envelope{From: mail.Address(from)}, strings.Repeat("x", rng.IntN(2000))+"\r\n", to...)
		switch rng.IntN(8) {
		case 0:
			f.advance(time.Duration(rng.IntN(3000)) * time.Second)
		case 1:
			f.login("jansen")
		case 2:
			f.trigger(customerQueue, spool.CauseOperator)
		}
	}
	f.advance(2 * time.Hour)
	s.mu.Lock()
	s.healthy = true
	s.mu.Unlock()
	f.advance(2 * time.Hour)
	// Rejected mail, and mail whose final reply was lost more than once, backs off for up to a sweep interval.
	for _, m := range f.messages(customerQueue) {
		for _, to := range m.To {
			if h := to.Deferral.History; !h.IsRejected && h.Backoffs <= 1 {
				t.Errorf("a healthy server has not received %s: %+v", m.From, to)
			}
		}
	}
	if settings := f.scheduler.Settings(); len(f.messages(customerQueue)) > 0 {
		f.advance(settings.SweepInterval + settings.Retry - 2*time.Hour)
	}
	f.wantQueued(customerQueue, 0)
	if q := f.accountQueue("jansen"); q.Claim != nil {
		t.Errorf("a session is still running: %+v", q)
	}
	dsns := map[string]int{}
	for _, o := range f.pendingDSNs() {
		for _, to := range o.To {
			dsns[string(o.From)+" "+string(to.Address)]++
		}
	}
	for _, id := range all {
		reply := s.replies[id]
		if bounces := dsns[id]; reply == "" || bounces > 1 || bounces == 1 != (reply[0] == '5') {
			t.Errorf("%s received %q, and has %d bounces", id, reply, bounces)
		}
	}
}
