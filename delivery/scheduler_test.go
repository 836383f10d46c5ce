package delivery

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

func TestNewMailGoesOverTheSameConnection(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions, delay: 50 * time.Millisecond})
		for i := range 5 {
			f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i))
			f.advance(150 * time.Millisecond)
		}
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
		if m.bodies() != "0 1 2 3 4" || m.connections() != 1 {
			t.Fatal(m.bodies(), m.connections())
		}
		f.enqueueFor("jansen", "late\r\n")
		f.advance(time.Second)
		if f.wantQueued(customerQueue, 0); m.connections() != 2 {
			t.Fatal(m.connections())
		}
		if n := f.metric("delivery_sessions_total"); n != 2 {
			t.Fatal(n, "sessions")
		}
	})
}

func TestResultsAreReportedInBatchesAndInOrder(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var sizes []int
		var ids []mail.ID
		var first, second time.Time
		f.onCommand = func(c any) {
			if s, ok := c.(spool.Settle); ok {
				sizes = append(sizes, len(s.Results))
				for _, r := range s.Results {
					ids = append(ids, r.ID)
				}
				if first.IsZero() {
					first = time.Now()
				} else if second.IsZero() {
					second = time.Now()
				}
			}
		}
		f.addCustomer(&fakeMX{extensions: []string{"PIPELINING"}, delay: 10 * time.Millisecond})
		f.scheduler.Pause(true)
		for range 30 {
			f.enqueueFor("jansen", "x\r\n")
		}
		f.scheduler.Pause(false)
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 0)
		for i := 1; i < len(ids); i++ {
			if ids[i] <= ids[i-1] {
				t.Fatal("out of order:", ids)
			}
		}
		if len(ids) != 30 || len(sizes) < 3 || second.Sub(first) < 50*time.Millisecond || second.Sub(first) > 100*time.Millisecond {
			t.Fatal(sizes, second.Sub(first))
		}
	})
}

func TestHeldAndPostponedMessagesArePassedOver(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions, onData: func(c *mxConn, a *receivedMessage) string {
			if c.n == 1 && strings.HasPrefix(a.body, "later") {
				return "451 4.2.0 later"
			}
			return "250 ok"
		}})
		f.scheduler.Pause(true)
		held := f.enqueueFor("jansen", "held\r\n")
		f.act(spool.Act{Action: spool.ActHold, Items: []spool.Item{{Queue: customerQueue, ID: held}}, By: "op", Reason: "look"})
		f.enqueueFor("jansen", "later\r\n")
		f.scheduler.Pause(false)
		f.advance(time.Second)
		f.enqueueFor("jansen", "new\r\n")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 2)
		if m.bodies() != "new" || m.connections() != 2 {
			t.Fatal(m.bodies())
		}
		f.advance(20 * time.Minute)
		if left := f.wantQueued(customerQueue, 1); left[0].ID != held || m.bodies() != "new later" {
			t.Fatal(left, m.bodies())
		}
		f.act(spool.Act{Action: spool.ActRelease, Items: []spool.Item{{Queue: customerQueue, ID: held}}, By: "op"})
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
	})
}

func TestSuspendingAllDeliveryEndsEverySessionAfterTheMessageInFlight(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: []string{"8BITMIME"}, onData: func(*mxConn, *receivedMessage) string {
			time.Sleep(time.Minute)
			return "250 ok"
		}})
		f.scheduler.Pause(true)
		for range 3 {
			f.enqueueFor("jansen", "x\r\n")
		}
		f.scheduler.Pause(false)
		f.advance(time.Second)
		stop := spool.Suspend{Scope: spool.ScopeAll, By: "op"}
		if err := f.apply(stop, func(m *spool.Txn) error { return stop.Apply(m) }); err != nil {
			t.Fatal(err)
		}
		f.advance(5 * time.Minute)
		if f.wantQueued(customerQueue, 2); m.bodies() != "x" {
			t.Fatal(m.bodies())
		}
	})
}

func TestStopInterruptsConnect(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{extensions: allExtensions})
		f.net.blackhole(customerAddr, true)
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Second)
		preempt := func(tx *spool.Txn) error {
			_, err := tx.PreemptDelivery(customerQueue)
			return err
		}
		if err := f.apply(nil, preempt); err != nil {
			t.Fatal(err)
		}
		f.advance(time.Millisecond)
		if q := f.accountQueue("jansen"); q.Claim != nil || q.Failing {
			t.Fatalf("%+v", q)
		}
	})
}

func TestClaimOfAnotherSessionEndsThisOne(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: []string{"8BITMIME"}, onData: func(*mxConn, *receivedMessage) string {
			time.Sleep(30 * time.Second)
			return "250 ok"
		}})
		f.scheduler.Pause(true)
		for range 3 {
			f.enqueueFor("jansen", "x\r\n")
		}
		f.scheduler.Pause(false)
		f.advance(time.Second)
		steal := func(m *spool.Txn) error { // as if this node had been suspended until its claim expired
			if _, err := (spool.Finish{Queue: customerQueue, Session: f.accountQueue("jansen").Claim.Session, Outcome: spool.OutcomeDone, LastSeenID: 1}).Apply(m); err != nil {
				return err
			}
			_, err := spool.Claim{Queue: customerQueue, Node: "n2", Session: 7, Until: mail.At(time.Now().Add(time.Hour))}.Apply(m)
			return err
		}
		if err := f.apply(nil, steal); err != nil {
			t.Fatal(err)
		}
		f.advance(5 * time.Minute)
		// The first message is recorded as delivered despite the lost claim. The second was in flight.
		if f.wantQueued(customerQueue, 2); len(m.received()) > 2 {
			t.Fatal(m.bodies())
		}
		if q := f.accountQueue("jansen"); q.Claim == nil || q.Claim.Node != "n2" {
			t.Fatalf("%+v", q)
		}
	})
}

// A short session commits its results and its end in one command.
func TestAShortSessionIsTwoCommands(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var commands []string
		f.onCommand = func(c any) {
			if c != nil {
				commands = append(commands, fmt.Sprintf("%T", c))
			}
		}
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.enqueueFor("jansen", "x\r\n")
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 0)
		if got := fmt.Sprint(commands); got != "[spool.Claim spool.Finish]" || len(m.received()) != 1 {
			t.Fatal(got)
		}
	}, func(c *Config) { c.Linger = 0 })
}

func TestReportsAreRetriedWhileSpoolIsUnavailable(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string {
			f.setSpoolError(mail.Fail(mail.Unavailable, "no leader"))
			return "250 ok"
		}})
		f.enqueueFor("jansen", "x\r\n")
		f.advance(30 * time.Second)
		f.setSpoolError(nil)
		f.advance(5 * time.Second)
		f.wantQueued(customerQueue, 0)
		if n := f.metric("delivery_duplicates_possible_total"); n != 0 || len(m.received()) != 1 {
			t.Fatal(n)
		}
	})
}

func TestUnreportedMailMayArriveTwiceAndIsCounted(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string {
			f.setSpoolError(mail.Fail(mail.Unavailable, "no leader"))
			return "250 ok"
		}})
		f.enqueueFor("jansen", "x\r\n")
		f.advance(5 * time.Minute)
		if n := f.metric("delivery_duplicates_possible_total"); n != 1 {
			t.Fatal(n)
		}
		f.setSpoolError(nil)
		m.setOnData(nil)
		f.advance(10 * time.Minute) // until the claim has expired
		f.wantQueued(customerQueue, 0)
		if len(m.received()) != 2 {
			t.Fatal(len(m.received()))
		}
	})
}

func (f *fixture) setSpoolError(err error) {
	f.mu.Lock()
	f.spoolErr = err
	f.mu.Unlock()
}

func TestClaimThatIsNotCommittedIsAskedForAgain(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{extensions: allExtensions})
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "x\r\n")
		f.setSpoolError(mail.Fail(mail.Unavailable, "no leader"))
		f.scheduler.Pause(false)
		f.advance(12 * time.Second)
		f.setSpoolError(nil)
		f.advance(5 * time.Second)
		f.wantQueued(customerQueue, 0)
	})
}

// The message in flight is completed and recorded. The others stay queued and are due immediately.
func TestGracefulStop(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: []string{"8BITMIME"}, onData: func(*mxConn, *receivedMessage) string {
			time.Sleep(5 * time.Second)
			return "250 ok"
		}})
		f.scheduler.Pause(true)
		for range 3 {
			f.enqueueFor("jansen", "x\r\n")
		}
		f.scheduler.Pause(false)
		f.advance(time.Second)
		start := time.Now()
		f.stop()
		if elapsed := time.Since(start); elapsed < 4*time.Second || elapsed > 7*time.Second {
			t.Fatal("took", elapsed)
		}
		f.wantQueued(customerQueue, 2)
		q := f.accountQueue("jansen")
		if len(m.received()) != 1 || q.Claim != nil || q.Next > mail.At(time.Now()) || q.LastOutcome != spool.OutcomeDone {
			t.Fatalf("%+v", q)
		}
		f.done = make(chan struct{})
		f.start()
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 0)
	})
}

func TestStopDoesNotWaitForEver(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string {
			time.Sleep(5 * time.Minute)
			return "250 ok"
		}})
		f.enqueueFor("jansen", "x\r\n")
		f.advance(time.Second)
		start := time.Now()
		f.stop()
		if elapsed := time.Since(start); elapsed > 25*time.Second {
			t.Fatal("took", elapsed)
		}
		f.wantQueued(customerQueue, 1)
	})
}

func TestPauseStopsPushing(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "x\r\n")
		f.advance(time.Hour)
		if len(m.received()) != 0 {
			t.Fatal("pushed")
		}
		f.scheduler.Pause(false)
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
	})
}

// Without any wakeups, scanning the schedule still finds all due queues.
func TestLostHintsLoseNothing(t *testing.T) {
	tier.LongUnderRace(t)
	withFixture(t, func(t *testing.T, f *fixture) {
		f.stop()
		n := tier.Pick(1200, 1200, 2500) // more than scanPageSize and MaxWaiting
		for i := range n {
			login := fmt.Sprintf("c%d", i)
			a := netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})
			f.dir.putAccount(mail.Login(login), directory.Account{Addresses: []netip.Addr{a}})
			f.serve(a.String()+":25", &fakeMX{extensions: allExtensions})
			f.enqueueFor(login, "x\r\n")
		}
		f.scheduler.wakeups.drain()
		f.done = make(chan struct{})
		f.start()
		f.advance(5 * time.Minute)
		var err error
		for q := range (spool.Reader{R: f.db}).Queues("", &err) {
			if q.Messages != 0 {
				t.Fatalf("%+v", q)
			}
		}
		if done := f.metric("delivery_sessions_total", "done"); done != float64(n) {
			t.Fatal(done, "sessions")
		}
	})
}

func TestWakesAreBoundedAndKeepTheMostUrgentCause(t *testing.T) {
	q := newWakeupQueue(2)
	q.add(wakeup{queue: "account/a", cause: spool.CauseNew})
	q.add(wakeup{queue: "account/a", cause: spool.CauseLogin})
	q.add(wakeup{queue: "account/b", cause: spool.CauseNew})
	q.add(wakeup{queue: "account/c", cause: spool.CauseNew})
	pending, overflow := q.drain()
	if len(pending) != 2 || pending[0].cause != spool.CauseLogin || !overflow {
		t.Fatal(pending, overflow)
	}
	if pending, overflow := q.drain(); len(pending) != 0 || overflow {
		t.Fatal(pending, overflow)
	}
	q.add(wakeup{queue: "account/a", cause: spool.CauseNew})
	q.add(wakeup{queue: "account/b", cause: spool.CauseNew})
	q.add(wakeup{queue: "account/c", stops: true})
	if pending, _ := q.drain(); len(pending) != 3 {
		t.Fatal("the request to stop a session was dropped:", pending)
	}
}

// failingState is a State that can panic or fail to read bodies.
type failingState struct {
	State
	panics  atomic.Bool
	bodyErr error
}

func (b *failingState) Messages(q spool.QueueName, after mail.ID, err *error) iter.Seq[spool.Message] {
	if b.panics.Load() {
		panic("a bug")
	}
	return b.State.Messages(q, after, err)
}

func (b *failingState) ReadSmall(m *spool.Message) ([]byte, error) {
	if b.bodyErr != nil {
		return nil, b.bodyErr
	}
	return b.State.ReadSmall(m)
}

func (b *failingState) Open(m *spool.Message) (io.ReadCloser, error) {
	if b.bodyErr != nil {
		return nil, b.bodyErr
	}
	return b.State.Open(m)
}

func TestPanicEndsOneSessionOnly(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.stop()
		state := &failingState{State: f.scheduler.State}
		state.panics.Store(true)
		f.scheduler.State = state
		f.done = make(chan struct{})
		f.start()
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.sendAndWantQueued(time.Second, spool.OutcomeFailed, "internal error")
		if f.metric("delivery_panics_total") != 1 {
			t.Fatal("not counted")
		}
		state.panics.Store(false)
		f.advance(20 * time.Minute)
		if f.wantQueued(customerQueue, 0); len(m.received()) != 1 {
			t.Fatal(m.received())
		}
	})
}

func TestBodyThatCannotBeReadDefersItsMessageOnly(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.stop()
		state := &failingState{State: f.scheduler.State, bodyErr: errors.New("a bad sector")}
		f.scheduler.State = state
		f.done = make(chan struct{})
		f.start()
		f.addCustomer(&fakeMX{extensions: allExtensions})
		f.enqueueFor("jansen", "x\r\n")
		f.advance(time.Second)
		left := f.wantQueued(customerQueue, 1)
		if !strings.Contains(left[0].To[0].LastReply.Text, "a bad sector") || left[0].RetryAt == 0 {
			t.Fatalf("%+v", left)
		}
	})
}

func TestSeveralConnectionsShareAQueue(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: []string{"8BITMIME"}, delay: 100 * time.Millisecond})
		f.scheduler.Pause(true)
		f.enqueueFromStrangers(40, "x\r\n")
		f.scheduler.Pause(false)
		f.advance(10 * time.Second)
		f.wantQueued(customerQueue, 0)
		if len(m.received()) != 40 || m.connections() != 4 {
			t.Fatal(len(m.received()), m.connections())
		}
	}, func(c *Config) { c.ConnectionsPerAccount = 4 })
}

func TestBandwidthIsLimited(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.enqueueFor("jansen", strings.Repeat("x", 1_000_000)+"\r\n")
		f.advance(9 * time.Second)
		if len(m.received()) != 0 {
			t.Fatal("too fast")
		}
		f.advance(2 * time.Second)
		f.wantQueued(customerQueue, 0)
	}, func(c *Config) { c.Bandwidth = 100_000 })
}
