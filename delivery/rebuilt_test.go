package delivery

import (
	"fmt"
	"io"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// A new server may stand where the old one stood, and know nobody yet.

// putUpAnew is a server that takes all mail, then is gone, and then a new one that has a postmaster and no users.
func putUpAnew(gone, anew *atomic.Bool) func(*mxConn, string) (string, bool) {
	return func(c *mxConn, line string) (string, bool) {
		switch {
		case gone.Load():
			return "421 closed", true
		case anew.Load():
			return knowing("postmaster")(c, line)
		}
		return "", false
	}
}

// replaced lets a server that took mail yesterday be gone while mail comes, and a new one stand at its address. Nobody gets anything back until somebody has added them.
func replaced(t *testing.T, total int, comes func(w *world)) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		var gone, anew atomic.Bool
		m.script = putUpAnew(&gone, &anew)
		w.jansen(m)
		w.mail("jansen", "yesterday\r\n")
		w.pass(time.Minute)
		gone.Store(true)
		comes(w)
		gone.Store(false)
		anew.Store(true)
		w.pass(20 * time.Hour)
		anew.Store(false)
		w.pass(time.Hour)
		w.left(jansensQueue, 0)
		if len(w.owed()) != 0 || len(m.got()) != 1+total {
			t.Fatalf("%d returned, %d arrived", len(w.owed()), len(m.got()))
		}
	})
}

func (w *world) letters(n int) {
	for i := range n {
		w.mail("jansen", fmt.Sprintf("%d\r\n", i))
	}
}

// No route is changed, and the mail of a night or a weekend waits for it.
func TestANewServerAtTheOldAddressReturnsNothing(t *testing.T) {
	tier.NoRace(t)
	replaced(t, 5, func(w *world) { w.letters(5); w.pass(12 * time.Hour) })
	replaced(t, 5, func(w *world) { w.letters(5); w.pass(30 * time.Hour) })
}

// Each message has its own grace period.
func TestMailForANewServerAtTheOldAddressBouncesAfterItsGracePeriod(t *testing.T) {
	tier.NoRace(t)
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		var gone, anew atomic.Bool
		m.script = putUpAnew(&gone, &anew)
		w.jansen(m)
		w.mail("jansen", "yesterday\r\n")
		w.pass(time.Minute)
		gone.Store(true)
		w.letters(3)
		w.pass(3 * time.Hour)
		gone.Store(false)
		anew.Store(true)
		w.pass(3 * time.Hour)
		w.letters(2)
		w.pass(time.Hour)
		w.skip(session.EmptyDomainGrace - 3*time.Hour)
		w.left(jansensQueue, 2)
		if len(w.owed()) != 3 {
			t.Fatalf("%d returned, want those of the first day", len(w.owed()))
		}
	})
}

// What the new one takes first is for its postmaster.
func TestAMessageForThePostmasterSpeaksForNoNewServerAtTheOldAddress(t *testing.T) {
	tier.NoRace(t)
	replaced(t, 6, func(w *world) {
		w.mail("jansen", "spam\r\n", "postmaster@jansen.example")
		w.letters(5)
		w.pass(12 * time.Hour)
	})
}

// The shop's server is replaced at its old address, while the other one takes mail all the time.
func TestANewServerOfTheShopAtTheOldAddressReturnsNothing(t *testing.T) {
	tier.NoRace(t)
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		var gone, anew atomic.Bool
		w.mainAndShop(m, &mx{script: putUpAnew(&gone, &anew)})
		w.pass(48 * time.Hour)
		gone.Store(true)
		for range 5 {
			w.mail("jansen", "order\r\n", "info@shop.example")
		}
		w.pass(12 * time.Hour)
		w.mail("jansen", "3\r\n")
		w.pass(time.Minute)
		gone.Store(false)
		anew.Store(true)
		w.pass(20 * time.Hour)
		w.left(jansensQueue, 5)
		if len(w.owed()) != 0 || m.bodies() != "1 3" {
			t.Fatalf("%d returned, %q arrived", len(w.owed()), m.bodies())
		}
	})
}

// slowRows take their time for each page of a queue.
type slowRows struct{ Rows }

func (r slowRows) Messages(q spool.QueueName, after mail.ID, err *error) iter.Seq[spool.Message] {
	time.Sleep(5 * time.Second)
	return r.Rows.Messages(q, after, err)
}

// The server has refused one order when the others are still on the disk, behind a page of other mail. That it is
// the only one for nobody is not known before all are read.
func TestANewServerIsNotJudgedBeforeTheQueueIsRead(t *testing.T) {
	tier.LongUnderRace(t)
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		var gone, anew atomic.Bool
		w.stop()
		w.pusher.Rows, w.ended = slowRows{w.pusher.Rows}, make(chan struct{})
		w.start()
		w.mainAndShop(m, &mx{script: putUpAnew(&gone, &anew)})
		w.pass(48 * time.Hour)
		anew.Store(true)
		w.pusher.Pause(true)
		w.mail("jansen", "order\r\n", "info@shop.example")
		w.letters(session.PageMessages)
		for range 4 {
			w.mail("jansen", "order\r\n", "info@shop.example")
		}
		w.pusher.Pause(false)
		w.pass(time.Hour)
		w.left(jansensQueue, 5)
	})
}

// afterANight has five messages wait for a server that took mail yesterday. It stands there anew, and has not been
// tried yet. At each recipient but its postmaster it calls told, with the number of these, which may have another answer.
func (w *world) afterANight(m *mx, told func(n int64) (answer string)) {
	var gone, anew atomic.Bool
	var asked atomic.Int64
	answer := putUpAnew(&gone, &anew)
	m.script = func(c *mxConn, line string) (string, bool) {
		if anew.Load() && strings.HasPrefix(line, "RCPT") && !strings.Contains(line, "<postmaster@") {
			if other := told(asked.Add(1)); other != "" {
				return other, true
			}
		}
		return answer(c, line)
	}
	w.jansen(m)
	w.mail("jansen", "yesterday\r\n")
	w.pass(time.Minute)
	gone.Store(true)
	w.letters(5)
	w.pass(12*time.Hour + time.Minute)
	gone.Store(false)
	anew.Store(true)
}

// The session is asked to end, as by a node that stops, when the server has seen the first of five.
func TestASessionThatIsCutShortReturnsNothingOfANewServer(t *testing.T) {
	tier.LongUnderRace(t)
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		var stopped atomic.Bool
		w.afterANight(m, func(int64) string {
			if !stopped.Swap(true) {
				w.pusher.Stop(jansensQueue)
				time.Sleep(time.Second)
			}
			return ""
		})
		w.pass(3 * time.Hour)
		if w.left(jansensQueue, 5); !stopped.Load() {
			t.Fatal("the server was never tried")
		}
	})
}

// New mail is tried at once and alone, while the rest waits for its time. It is not the only one for nobody.
func TestMailBetweenTwoAttemptsWaitsWithTheRestForANewServer(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		var tried atomic.Int64
		w.afterANight(m, func(n int64) string { tried.Store(n); return "" })
		w.pass(25 * time.Minute)
		before := tried.Load()
		w.letters(1)
		w.pass(time.Minute)
		if w.left(jansensQueue, 6); tried.Load() == before {
			t.Fatal("the new one was not tried")
		}
	})
}

// So many recipients are in doubt after the first message that the server is asked for its postmaster at once.
func TestALetterToAllTheStaffWaitsWithTheRestForANewServer(t *testing.T) {
	tier.NoRace(t)
	replaced(t, 6, func(w *world) {
		var staff []string
		for i := range session.MaxPending {
			staff = append(staff, fmt.Sprintf("u%d@jansen.example", i))
		}
		w.mail("jansen", "all\r\n", staff...)
		w.letters(5)
		w.pass(12 * time.Hour)
	})
}

// One connection has its refusal, and nothing more to send, while the others wait for theirs.
func TestANewServerIsNotJudgedByTheFirstOfItsConnections(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.afterANight(&mx{offers: without("CHUNKING"), delay: 200 * time.Millisecond}, func(n int64) string {
			time.Sleep(time.Duration(min(n, 3)) * 5 * time.Second)
			return ""
		})
		w.pass(3 * time.Hour)
		w.left(jansensQueue, 5)
	}, func(c *Config) { c.ConnectionsPerAccount = 5 })
}

// Servers say "later" after a few unknown recipients. Whether they know the others nobody has heard then.
func TestWhatANewServerPutsOffMayBeForNobodyToo(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		w.afterANight(m, func(n int64) string {
			if n > 2 {
				return "451 4.7.0 too many errors"
			}
			return ""
		})
		w.pass(30 * time.Minute)
		w.left(jansensQueue, 5)
	})
}

// lateRows have no text yet of messages behind one; 0: they have all.
type lateRows struct {
	Rows
	behind atomic.Uint64
}

func (r *lateRows) ReadSmall(*spool.Message) ([]byte, error) { return nil, nil }

func (r *lateRows) Open(m *spool.Message) (io.ReadCloser, error) {
	if id := r.behind.Load(); id != 0 && uint64(m.ID) > id {
		return nil, mail.Fail(mail.Unavailable, "not here")
	}
	return r.Rows.Open(m)
}

func TestTextsThatAreNotHereYetMayBeForNobodyToo(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		rows := &lateRows{Rows: w.pusher.Rows}
		w.stop()
		w.pusher.Rows, w.ended = rows, make(chan struct{})
		w.start()
		w.afterANight(m, func(int64) string { return "" })
		rows.behind.Store(uint64(w.messages(jansensQueue)[0].ID))
		w.pass(30 * time.Minute)
		w.left(jansensQueue, 5)
	})
}

// A new server comes for the mail of one domain after the other.
func TestANewServerIsNotJudgedByTheDomainThatItAsksFor(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		var gone, anew atomic.Bool
		comes := func(domains ...mail.Domain) {
			over, err := w.comes(w.pusher, domains...)
			if err != nil {
				t.Fatal(err)
			}
			<-over
			w.pass(time.Minute)
		}
		w.behind(&mx{offers: allOffers, script: putUpAnew(&gone, &anew)})
		w.pass(48 * time.Hour)
		w.mail("jansen", "yesterday\r\n")
		w.pass(time.Minute)
		comes()
		w.letters(5)
		w.mail("jansen", "order\r\n", "info@shop.example")
		w.pass(12 * time.Hour)
		anew.Store(true)
		comes("shop.example")
		w.left(jansensQueue, 6)
	})
}
