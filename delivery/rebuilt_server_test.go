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

// rebuiltServerScript is a server that takes all mail, then is gone, and then a new one that has a postmaster and no users.
func rebuiltServerScript(down, rebuilt *atomic.Bool) func(*mxConn, string) (string, bool) {
	return func(c *mxConn, line string) (string, bool) {
		switch {
		case down.Load():
			return "421 closed", true
		case rebuilt.Load():
			return acceptOnly("postmaster")(c, line)
		}
		return "", false
	}
}

// checkServerReplacement lets a server that took mail yesterday be gone while mail comes, and a new one stand at its address. Nobody gets anything back until somebody has added them.
func checkServerReplacement(t *testing.T, total int, duringOutage func(f *fixture)) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var down, rebuilt atomic.Bool
		m.script = rebuiltServerScript(&down, &rebuilt)
		f.addCustomer(m)
		f.enqueueFor("jansen", "yesterday\r\n")
		f.advance(time.Minute)
		down.Store(true)
		duringOutage(f)
		down.Store(false)
		rebuilt.Store(true)
		f.advance(20 * time.Hour)
		rebuilt.Store(false)
		f.advance(time.Hour)
		f.wantQueued(customerQueue, 0)
		if len(f.pendingDSNs()) != 0 || len(m.received()) != 1+total {
			t.Fatalf("%d returned, %d arrived", len(f.pendingDSNs()), len(m.received()))
		}
	})
}

func (f *fixture) enqueueNumbered(n int) {
	for i := range n {
		f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i))
	}
}

// No route is changed, and the mail of a night or a weekend waits for it.
func TestRebuiltServerBouncesNothing(t *testing.T) {
	tier.NoRace(t)
	checkServerReplacement(t, 5, func(f *fixture) { f.enqueueNumbered(5); f.advance(12 * time.Hour) })
	checkServerReplacement(t, 5, func(f *fixture) { f.enqueueNumbered(5); f.advance(30 * time.Hour) })
}

// Each message has its own grace period.
func TestMailForANewServerAtTheOldAddressBouncesAfterItsGracePeriod(t *testing.T) {
	tier.NoRace(t)
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var down, rebuilt atomic.Bool
		m.script = rebuiltServerScript(&down, &rebuilt)
		f.addCustomer(m)
		f.enqueueFor("jansen", "yesterday\r\n")
		f.advance(time.Minute)
		down.Store(true)
		f.enqueueNumbered(3)
		f.advance(3 * time.Hour)
		down.Store(false)
		rebuilt.Store(true)
		f.advance(3 * time.Hour)
		f.enqueueNumbered(2)
		f.advance(time.Hour)
		f.fastForward(session.EmptyDomainGrace - 3*time.Hour)
		f.wantQueued(customerQueue, 2)
		if len(f.pendingDSNs()) != 3 {
			t.Fatalf("%d returned, want those of the first day", len(f.pendingDSNs()))
		}
	})
}

// What the new one takes first is for its postmaster.
func TestPostmasterMailDoesNotProveRebuiltServer(t *testing.T) {
	tier.NoRace(t)
	checkServerReplacement(t, 6, func(f *fixture) {
		f.enqueueFor("jansen", "spam\r\n", "postmaster@jansen.example")
		f.enqueueNumbered(5)
		f.advance(12 * time.Hour)
	})
}

// The shop's server is replaced at its old address, while the other one takes mail all the time.
func TestRebuiltServerOfOneDomainBouncesNothing(t *testing.T) {
	tier.NoRace(t)
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var down, rebuilt atomic.Bool
		f.addTwoRoutes(m, &fakeMX{script: rebuiltServerScript(&down, &rebuilt)})
		f.advance(48 * time.Hour)
		down.Store(true)
		for range 5 {
			f.enqueueFor("jansen", "order\r\n", "info@shop.example")
		}
		f.advance(12 * time.Hour)
		f.enqueueFor("jansen", "3\r\n")
		f.advance(time.Minute)
		down.Store(false)
		rebuilt.Store(true)
		f.advance(20 * time.Hour)
		f.wantQueued(customerQueue, 5)
		if len(f.pendingDSNs()) != 0 || m.bodies() != "1 3" {
			t.Fatalf("%d returned, %q arrived", len(f.pendingDSNs()), m.bodies())
		}
	})
}

// slowState take their time for each page of a queue.
type slowState struct{ State }

func (r slowState) Messages(q spool.QueueName, after mail.ID, err *error) iter.Seq[spool.Message] {
	time.Sleep(5 * time.Second)
	return r.State.Messages(q, after, err)
}

// The server has refused one order when the others are still on the disk, behind a page of other mail. That it is
// the only one for nobody is not known before all are read.
func TestANewServerIsNotJudgedBeforeTheQueueIsRead(t *testing.T) {
	tier.LongUnderRace(t)
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var down, rebuilt atomic.Bool
		f.stop()
		f.pusher.State, f.done = slowState{f.pusher.State}, make(chan struct{})
		f.start()
		f.addTwoRoutes(m, &fakeMX{script: rebuiltServerScript(&down, &rebuilt)})
		f.advance(48 * time.Hour)
		rebuilt.Store(true)
		f.pusher.Pause(true)
		f.enqueueFor("jansen", "order\r\n", "info@shop.example")
		f.enqueueNumbered(session.MaxPageMessages)
		for range 4 {
			f.enqueueFor("jansen", "order\r\n", "info@shop.example")
		}
		f.pusher.Pause(false)
		f.advance(time.Hour)
		f.wantQueued(customerQueue, 5)
	})
}

// rebuildOvernight has five messages wait for a server that took mail yesterday. It stands there anew, and has not been
// tried yet. At each recipient but its postmaster it calls told, with the number of these, which may have another answer.
func (f *fixture) rebuildOvernight(m *fakeMX, onRcpt func(n int64) (respond string)) {
	var down, rebuilt atomic.Bool
	var rcpts atomic.Int64
	respond := rebuiltServerScript(&down, &rebuilt)
	m.script = func(c *mxConn, line string) (string, bool) {
		if rebuilt.Load() && strings.HasPrefix(line, "RCPT") && !strings.Contains(line, "<postmaster@") {
			if other := onRcpt(rcpts.Add(1)); other != "" {
				return other, true
			}
		}
		return respond(c, line)
	}
	f.addCustomer(m)
	f.enqueueFor("jansen", "yesterday\r\n")
	f.advance(time.Minute)
	down.Store(true)
	f.enqueueNumbered(5)
	f.advance(12*time.Hour + time.Minute)
	down.Store(false)
	rebuilt.Store(true)
}

// The session is asked to end, as by a node that stops, when the server has seen the first of five.
func TestInterruptedSessionToNewServerBouncesNothing(t *testing.T) {
	tier.LongUnderRace(t)
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var stopped atomic.Bool
		f.rebuildOvernight(m, func(int64) string {
			if !stopped.Swap(true) {
				f.pusher.Stop(customerQueue)
				time.Sleep(time.Second)
			}
			return ""
		})
		f.advance(3 * time.Hour)
		if f.wantQueued(customerQueue, 5); !stopped.Load() {
			t.Fatal("the server was never tried")
		}
	})
}

// New mail is tried at once and alone, while the rest waits for its time. It is not the only one for nobody.
func TestMailBetweenTwoAttemptsWaitsWithTheRestForANewServer(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var tried atomic.Int64
		f.rebuildOvernight(m, func(n int64) string { tried.Store(n); return "" })
		f.advance(25 * time.Minute)
		before := tried.Load()
		f.enqueueNumbered(1)
		f.advance(time.Minute)
		if f.wantQueued(customerQueue, 6); tried.Load() == before {
			t.Fatal("the new one was not tried")
		}
	})
}

// So many recipients are in doubt after the first message that the server is asked for its postmaster at once.
func TestMessageWithManyRecipientsWaitsForNewServer(t *testing.T) {
	tier.NoRace(t)
	checkServerReplacement(t, 6, func(f *fixture) {
		var staff []string
		for i := range session.MaxPendingRefusals {
			staff = append(staff, fmt.Sprintf("u%d@jansen.example", i))
		}
		f.enqueueFor("jansen", "all\r\n", staff...)
		f.enqueueNumbered(5)
		f.advance(12 * time.Hour)
	})
}

// One connection has its refusal, and nothing more to send, while the others wait for theirs.
func TestANewServerIsNotJudgedByTheFirstOfItsConnections(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.rebuildOvernight(&fakeMX{extensions: extensionsExcept("CHUNKING"), delay: 200 * time.Millisecond}, func(n int64) string {
			time.Sleep(time.Duration(min(n, 3)) * 5 * time.Second)
			return ""
		})
		f.advance(3 * time.Hour)
		f.wantQueued(customerQueue, 5)
	}, func(c *Config) { c.ConnectionsPerAccount = 5 })
}

// Servers say "later" after a few unknown recipients. Whether they know the others nobody has heard then.
func TestDeferralsDoNotProveNewServer(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		f.rebuildOvernight(m, func(n int64) string {
			if n > 2 {
				return "451 4.7.0 too many errors"
			}
			return ""
		})
		f.advance(30 * time.Minute)
		f.wantQueued(customerQueue, 5)
	})
}

// partialState have no text yet of messages behind one; 0: they have all.
type partialState struct {
	State
	lastAvailable atomic.Uint64
}

func (r *partialState) ReadSmall(*spool.Message) ([]byte, error) { return nil, nil }

func (r *partialState) Open(m *spool.Message) (io.ReadCloser, error) {
	if id := r.lastAvailable.Load(); id != 0 && uint64(m.ID) > id {
		return nil, mail.Fail(mail.Unavailable, "not here")
	}
	return r.State.Open(m)
}

func TestUnreplicatedBodiesDoNotProveNewServer(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		state := &partialState{State: f.pusher.State}
		f.stop()
		f.pusher.State, f.done = state, make(chan struct{})
		f.start()
		f.rebuildOvernight(m, func(int64) string { return "" })
		state.lastAvailable.Store(uint64(f.messages(customerQueue)[0].ID))
		f.advance(30 * time.Minute)
		f.wantQueued(customerQueue, 5)
	})
}

// A new server comes for the mail of one domain after the other.
func TestANewServerIsNotJudgedByTheDomainThatItAsksFor(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var down, rebuilt atomic.Bool
		fetch := func(domains ...mail.Domain) {
			done, err := f.requestATRN(f.pusher, domains...)
			if err != nil {
				t.Fatal(err)
			}
			<-done
			f.advance(time.Minute)
		}
		f.addFirewalledCustomer(&fakeMX{extensions: allExtensions, script: rebuiltServerScript(&down, &rebuilt)})
		f.advance(48 * time.Hour)
		f.enqueueFor("jansen", "yesterday\r\n")
		f.advance(time.Minute)
		fetch()
		f.enqueueNumbered(5)
		f.enqueueFor("jansen", "order\r\n", "info@shop.example")
		f.advance(12 * time.Hour)
		rebuilt.Store(true)
		fetch("shop.example")
		f.wantQueued(customerQueue, 6)
	})
}
