package delivery

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// bad refuses one recipient for good, and hangs up with that.
func bad(c *mxConn, line string) (string, bool) {
	if !strings.HasPrefix(line, "RCPT TO:<bad@") {
		return "", false
	}
	c.say("550 5.1.1 no such user")
	return "drop", true
}

func TestARefusalCountsThoughTheServerHangsUpWithIt(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.script = bad
		w.jansen(m)
		w.pusher.Pause(true)
		w.mail("jansen", "1\r\n", "bad@jansen.example")
		w.mail("jansen", "2\r\n")
		w.mail("jansen", "3\r\n", "info@jansen.example", "bad@jansen.example", "sales@jansen.example")
		w.mail("jansen", "4\r\n")
		w.pusher.Pause(false)
		w.pass(time.Minute)
		w.left(jansensQueue, 0)
		if got := m.bodies(); got != "2 3 4" || len(m.got()[1].to) != 2 || len(w.owed()) != 2 {
			t.Fatalf("%+v\nowed: %+v", m.got(), w.owed())
		}
	})
}

func TestServerThatTakesOneMessageOnEachConnection(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.final = func(c *mxConn, _ *arrived) string {
			c.say("250 2.0.0 ok")
			return "keep and drop"
		}
		w.jansen(m)
		w.pusher.Pause(true)
		for i := range 8 {
			w.mail("jansen", fmt.Sprintf("%d\r\n", i))
		}
		w.pusher.Pause(false)
		w.pass(2 * time.Minute)
		w.left(jansensQueue, 0)
		if got := m.bodies(); got != "0 1 2 3 4 5 6 7" || m.connections() != 8 {
			t.Fatal(got, m.connections())
		}
		if q := w.queue("jansen"); q.Failing || q.LastOutcome != spool.OutcomeDone {
			t.Fatalf("%+v", q)
		}
	})
}

func TestServerThatHangsUpAtEverythingIsLeftAlone(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.script = func(_ *mxConn, line string) (string, bool) { return "drop", strings.HasPrefix(line, "MAIL") }
		w.jansen(m)
		w.pusher.Pause(true)
		for range 10 {
			w.mail("jansen", "x\r\n")
		}
		w.pusher.Pause(false)
		w.pass(19 * time.Minute)
		w.left(jansensQueue, 10)
		if q := w.queue("jansen"); m.connections() != session.MaxInVain || !q.Failing || q.LastOutcome != spool.OutcomeLost {
			t.Fatalf("%d connections; %+v", m.connections(), q)
		}
	})
}

func TestRecipientsThatWereTooManyGetATransactionOfTheirOwn(t *testing.T) {
	for _, no := range []string{"552 too many recipients", "452 4.5.3 too many recipients"} {
		inEveryMode(t, func(t *testing.T, w *world, m *mx) {
			m.script = func(c *mxConn, line string) (string, bool) {
				if strings.HasPrefix(line, "RCPT TO:<full@") {
					return "552 mailbox full", true
				}
				return no, strings.HasPrefix(line, "RCPT") && len(c.to) == 2
			}
			w.jansen(m)
			w.mail("jansen", "x\r\n", "a@jansen.example", "b@jansen.example", "c@jansen.example", "full@jansen.example", "d@jansen.example")
			w.pass(time.Minute)
			w.left(jansensQueue, 0)
			if got := m.got(); len(got) != 2 || len(got[1].to) != 2 {
				t.Fatalf("%+v", got)
			}
			if o := w.owed(); len(o) != 1 || o[0].To[0].Address != "full@jansen.example" {
				t.Fatalf("owed: %+v", o)
			}
		})
	}
}

var moodSeed = flag.Uint64("mood-seed", 0, "the one server with moods to run; 0: some")

// moody is a server that at any point answers, refuses, stalls or hangs up. It remembers
// what it said, and to whom.
type moody struct {
	t    *testing.T
	mu   sync.Mutex // guards what follows
	rng  *rand.Rand
	calm bool
	said map[string]string // "message recipient" that was taken or refused for good, and told so
}

// mood is what happens at one command: an answer in place of the usual one, and whether
// the connection ends with it.
func (m *moody) mood() (answer string, ends bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.calm {
		return "", false
	}
	switch m.rng.IntN(60) {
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

// tell notes an answer that ends a recipient's wait. One who was refused may be tried again:
// nothing speaks for the server yet.
func (m *moody) tell(from, to, answer string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	id := from + " " + to
	if was := m.said[id]; strings.HasPrefix(was, "2") {
		m.t.Errorf("%s: %q, after %q", id, answer, was)
	}
	m.said[id] = answer
}

func address(arg string) string {
	_, s, _ := strings.Cut(arg, "<")
	s, _, _ = strings.Cut(s, ">")
	return s
}

func (m *moody) script(c *mxConn, line string) (string, bool) {
	verb, _, _ := strings.Cut(line, " ")
	if verb == "BDAT" || verb == "QUIT" || verb == "RSET" {
		return "", false
	}
	answer, ends := m.mood()
	switch answer {
	case "never":
		time.Sleep(3 * time.Hour)
		return "drop", true
	case "no", "then":
		if verb != "RCPT" || !c.open || answer == "then" {
			return "", false
		}
		answer = "550 5.1.1 no such user"
		m.tell(address(c.from), address(line), answer)
	case "":
		if !ends {
			return "", false
		}
	}
	if ends {
		c.say(answer)
		return "drop", true
	}
	return answer, true
}

func (m *moody) final(c *mxConn, a *arrived) string {
	answer, ends := m.mood()
	switch {
	case answer == "never":
		time.Sleep(3 * time.Hour)
		return "keep and drop"
	case answer == "" && ends:
		return "keep and drop"
	case answer == "no":
		answer = "554 5.6.0 a virus"
	case answer == "" || answer == "then":
		answer = "250 2.0.0 ok"
	}
	if answer[0] != '4' {
		for _, to := range a.to {
			m.tell(address(a.from), address(to), answer)
		}
	}
	if !ends {
		return answer
	}
	c.say(answer)
	if answer[0] == '2' {
		return "keep and drop"
	}
	return "drop"
}

// Whatever a server does at whatever point: sessions end, each answer that it gave counts,
// nothing arrives again after it said yes, and in the end all mail has arrived or gone back.
func TestServersWithMoods(t *testing.T) {
	tier.LongUnderRace(t)
	seeds := []uint64{*moodSeed}
	if *moodSeed == 0 {
		seeds = nil
		for i := range uint64(40) {
			seeds = append(seeds, i+1)
		}
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 3))
			story(t, func(t *testing.T, w *world) { moods(t, w, rng) }, func(c *Config) {
				c.ConnectionsPerAccount = 1 + rng.IntN(3)
				c.WindowMessages = 1 + rng.IntN(20)
				c.Linger = time.Duration(rng.IntN(2)) * 200 * time.Millisecond
				c.CommandTimeout, c.DataTimeout = 20*time.Second, 40*time.Second
			})
		})
	}
}

func moods(t *testing.T, w *world, rng *rand.Rand) {
	// A stream of its own: the server answers while the story still draws.
	s := &moody{t: t, rng: rand.New(rand.NewPCG(rng.Uint64(), 4)), said: map[string]string{}}
	m := &mx{script: s.script, final: s.final, strict: rng.IntN(2) == 0, delay: time.Duration(rng.IntN(3)) * 10 * time.Millisecond}
	for _, offer := range allOffers {
		if rng.IntN(3) > 0 {
			m.offers = append(m.offers, offer)
		}
	}
	if rng.IntN(8) == 0 {
		m.banner = "220 ****************"
	}
	w.jansen(m)
	var all []string
	for n := range 30 {
		from := fmt.Sprintf("%d@example.net", n)
		to := []string{"a@jansen.example", "b@jansen.example", "c@jansen.example"}[:1+rng.IntN(3)]
		for _, a := range to {
			all = append(all, from+" "+a)
		}
		w.enqueue(jansensQueue, mail.Envelope{From: mail.Address(from)}, strings.Repeat("x", rng.IntN(2000))+"\r\n", to...)
		switch rng.IntN(8) {
		case 0:
			w.pass(time.Duration(rng.IntN(3000)) * time.Second)
		case 1:
			w.login("jansen")
		case 2:
			w.trigger(jansensQueue, spool.CauseOperator)
		}
	}
	w.pass(2 * time.Hour)
	s.mu.Lock()
	s.calm = true
	s.mu.Unlock()
	w.pass(2 * time.Hour)
	w.left(jansensQueue, 0)
	if q := w.queue("jansen"); q.Claim != nil {
		t.Errorf("a session is still at work: %+v", q)
	}
	owed := map[string]int{}
	for _, o := range w.owed() {
		for _, to := range o.To {
			owed[string(o.From)+" "+string(to.Address)]++
		}
	}
	for _, id := range all {
		answer := s.said[id]
		if bounces := owed[id]; answer == "" || bounces > 1 || bounces == 1 != (answer[0] == '5') {
			t.Errorf("%s was told %q, and has %d bounces", id, answer, bounces)
		}
	}
}
