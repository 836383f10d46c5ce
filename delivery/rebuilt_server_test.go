package delivery

import (
	"fmt"
	"io"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// These tests replace a customer's server with a new one at the same address that has no users yet.

// rebuiltServerScript returns a script that initially accepts all mail. It replies 421 while down is set, and
// accepts only postmaster while rebuilt is set.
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

// checkServerReplacement takes a working server down, calls duringOutage for mail to total recipients, and brings the
// server back without users. Nothing may bounce, and all mail must arrive once the users exist.
func checkServerReplacement(t *testing.T, total int, duringOutage func(f *fixture)) {
	forMainModes(t, func(t *testing.T, f *fixture, m *fakeMX) {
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
		f.advance(spool.AddressRetryInterval)
		f.wantQueued(customerQueue, 0)
		recipients := 0
		for _, msg := range m.received() {
			recipients += len(msg.to)
		}
		if len(f.pendingDSNs()) != 0 || recipients != 1+total {
			t.Fatalf("%d returned, %d arrived", len(f.pendingDSNs()), len(m.received()))
		}
	})
}

func (f *fixture) enqueueNumbered(n int) {
	for i := range n {
		f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i))
	}
}

// The route is unchanged, and mail has been queued for a night or a weekend.
func TestRebuiltServerBouncesNothing(t *testing.T) {
	tier.NoRace(t)
	checkServerReplacement(t, 5, func(f *fixture) { f.enqueueNumbered(5); f.advance(12 * time.Hour) })
	checkServerReplacement(t, 5, func(f *fixture) { f.enqueueNumbered(5); f.advance(30 * time.Hour) })
}

// The first message that the new server accepts is for postmaster.
func TestPostmasterMailDoesNotProveRebuiltServer(t *testing.T) {
	tier.NoRace(t)
	checkServerReplacement(t, 6, func(f *fixture) {
		f.enqueueFor("jansen", "spam\r\n", "postmaster@jansen.example")
		f.enqueueNumbered(5)
		f.advance(12 * time.Hour)
	})
}

// The server for shop.example is replaced at its old address, while the account's other server keeps accepting
// mail.
func TestRebuiltServerOfOneDomainBouncesNothing(t *testing.T) {
	tier.NoRace(t)
	forMainModes(t, func(t *testing.T, f *fixture, m *fakeMX) {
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

// slowState is a State that delays each read of a page of messages.
type slowState struct{ State }

func (r slowState) Messages(q spool.QueueName, after mail.ID, err *error) iter.Seq[spool.Message] {
	time.Sleep(5 * time.Second)
	return r.State.Messages(q, after, err)
}

// The server rejects one message while more for the same domain are still unread, behind a page of other mail. The
// rejection must not be taken for an isolated typo.
func TestANewServerIsNotJudgedBeforeTheQueueIsRead(t *testing.T) {
	tier.LongUnderRace(t)
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var down, rebuilt atomic.Bool
		f.stop()
		f.scheduler.State, f.done = slowState{f.scheduler.State}, make(chan struct{})
		f.start()
		f.addTwoRoutes(m, &fakeMX{script: rebuiltServerScript(&down, &rebuilt)})
		f.advance(48 * time.Hour)
		rebuilt.Store(true)
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "order\r\n", "info@shop.example")
		f.enqueueNumbered(session.MaxPageMessages)
		for range 4 {
			f.enqueueFor("jansen", "order\r\n", "info@shop.example")
		}
		f.scheduler.Pause(false)
		f.advance(time.Hour)
		f.wantQueued(customerQueue, 5)
	})
}

// rebuildOvernight queues five messages while a formerly working server is down, and then replaces it with a server
// without users that has not been tried yet. onRcpt is called with a running count for each recipient other than
// postmaster. A nonempty result overrides the reply.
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

// The session is stopped, as at shutdown, after the server has seen the first of five messages.
func TestInterruptedSessionToNewServerBouncesNothing(t *testing.T) {
	tier.LongUnderRace(t)
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var stopped atomic.Bool
		f.rebuildOvernight(m, func(int64) string {
			if !stopped.Swap(true) {
				f.scheduler.Stop(customerQueue)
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

// New mail is tried immediately and alone, while older mail waits for its retry. Its rejection must not be taken
// for an isolated typo.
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

// The first message alone reaches ProbeAfterUnknown, so the probe is sent before the remaining mail.
func TestMessageWithManyRecipientsWaitsForNewServer(t *testing.T) {
	tier.NoRace(t)
	checkServerReplacement(t, plan.ProbeAfterUnknown+5, func(f *fixture) {
		var staff []string
		for i := range plan.ProbeAfterUnknown {
			staff = append(staff, fmt.Sprintf("u%d@jansen.example", i))
		}
		f.enqueueFor("jansen", "all\r\n", staff...)
		f.enqueueNumbered(5)
		f.advance(12 * time.Hour)
	})
}

// One connection has received its rejection and has nothing more to send, while the others still wait for replies.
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

// Servers start deferring after a few unknown recipients. Those deferrals do not show whether the other users
// exist.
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

// partialState is a State that lacks the bodies of messages after lastAvailable, unless that is 0.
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
		state := &partialState{State: f.scheduler.State}
		f.stop()
		f.scheduler.State, f.done = state, make(chan struct{})
		f.start()
		f.rebuildOvernight(m, func(int64) string { return "" })
		state.lastAvailable.Store(uint64(f.messages(customerQueue)[0].ID))
		f.advance(30 * time.Minute)
		f.wantQueued(customerQueue, 5)
	})
}

// A new server fetches mail with ATRN for one domain at a time.
func TestANewServerIsNotJudgedByTheDomainThatItAsksFor(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var down, rebuilt atomic.Bool
		fetch := func(domains ...mail.Domain) {
			done, err := f.requestATRN(f.scheduler, domains...)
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
