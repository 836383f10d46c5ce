package delivery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// fakeStore simulates an object store and its cache for some of a State's bodies.
type fakeStore struct {
	State

	mu       sync.Mutex // guards the fields below
	remote   map[spool.BodyID]bool
	readyAt  map[spool.BodyID]time.Time // of the bodies that were requested
	latency  time.Duration
	down     bool
	crowded  bool  // the cache keeps a body only while a call of Load waits for it
	readErr  error // the cause with which reads fail after a load has succeeded
	goodOpen int   // calls of Open that succeed despite readErr
}

// useStore restarts the scheduler, paused, with a fakeStore.
func (f *fixture) useStore() *fakeStore {
	f.stop()
	s := &fakeStore{State: f.scheduler.State, remote: map[spool.BodyID]bool{}, readyAt: map[spool.BodyID]time.Time{}, latency: 20 * time.Millisecond}
	f.scheduler.State, f.scheduler.RemoteBodies = s, s
	f.scheduler.Pause(true)
	f.done = make(chan struct{})
	f.start()
	return s
}

// offload makes the bodies in a queue remote.
func (f *fixture) offload(s *fakeStore, q spool.QueueName) {
	for _, m := range f.messages(q) {
		s.set(func() { s.remote[m.Body] = true })
	}
}

func (s *fakeStore) set(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *fakeStore) requests() (n int) {
	s.set(func() { n = len(s.readyAt) })
	return n
}

func (s *fakeStore) IsRemote(id spool.BodyID) (remote bool) {
	s.set(func() { remote = s.remote[id] })
	return remote
}

func (s *fakeStore) IsLoaded(id spool.BodyID) (loaded bool) {
	s.set(func() { loaded = !s.down && !s.crowded && !s.readyAt[id].IsZero() && time.Until(s.readyAt[id]) <= 0 })
	return loaded
}

func (s *fakeStore) IsFailing() (down bool) {
	s.set(func() { down = s.down })
	return down
}

func (s *fakeStore) Prefetch(ids []spool.BodyID) {
	s.set(func() {
		for _, id := range ids {
			if s.remote[id] && !s.down && s.readyAt[id].IsZero() {
				s.readyAt[id] = time.Now().Add(s.latency)
			}
		}
	})
}

func (s *fakeStore) Load(ctx context.Context, id spool.BodyID) error {
	if s.IsFailing() {
		return errors.New("s3.internal is unreachable")
	}
	s.Prefetch([]spool.BodyID{id})
	var wait time.Duration
	s.set(func() {
		if wait = time.Until(s.readyAt[id]); s.crowded {
			wait = s.latency
		}
	})
	if wait <= 0 {
		return nil
	}
	return host.Sleep(ctx, wait)
}

func (s *fakeStore) readError(id spool.BodyID) (err error) {
	s.set(func() {
		if s.goodOpen--; s.remote[id] && s.readErr != nil && s.goodOpen < 0 {
			err = &mail.Error{Kind: mail.Unavailable, Err: &body.RemoteError{Err: s.readErr}}
		}
	})
	return err
}

func (s *fakeStore) ReadSmall(m *spool.Message) ([]byte, error) {
	if err := s.readError(m.Body); err != nil {
		return nil, err
	}
	return s.State.ReadSmall(m)
}

func (s *fakeStore) Open(m *spool.Message) (io.ReadCloser, error) {
	r, err := s.State.Open(m)
	if readErr := s.readError(m.Body); readErr != nil {
		return io.NopCloser(io.MultiReader(io.LimitReader(r, m.Size/2), iotest.ErrReader(readErr))), nil
	}
	return r, err
}

// oldAndRecent queues the remote messages "1" and "2" and the local message "3" for the customer.
func (f *fixture) oldAndRecent() (*fakeStore, *fakeMX) {
	s, m := f.useStore(), f.addCustomer(&fakeMX{})
	f.enqueueFor("jansen", "1\r\n")
	f.enqueueFor("jansen", "2\r\n")
	f.offload(s, customerQueue)
	f.enqueueFor("jansen", "3\r\n")
	return s, m
}

func wantBodies(t *testing.T, m *fakeMX, want string) {
	t.Helper()
	if got := m.bodies(); got != want {
		t.Fatalf("received %.200q, want %.200q", got, want)
	}
}

func TestRemoteMailIsPrefetchedAndKeepsItsOrder(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s, m := f.useStore(), f.addCustomer(&fakeMX{})
		var want []string
		for i := range 600 {
			if i == 590 {
				f.offload(s, customerQueue)
			}
			want = append(want, fmt.Sprint(i))
			f.enqueueFor("jansen", want[i]+"\r\n")
		}
		f.scheduler.Pause(false)
		f.advance(10 * s.latency)
		wantBodies(t, m, strings.Join(want, " "))
	})
}

func TestOnlyALoginReadsTheStoreBeforeAConnection(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s, _ := f.oldAndRecent()
		f.net.blackhole(customerAddr, true)
		f.scheduler.Pause(false)
		f.advance(time.Hour + time.Minute)
		if q := f.accountQueue("jansen"); s.requests() != 0 || !q.Failing {
			t.Fatalf("%d requests for an offline customer; %+v", s.requests(), q)
		}
		f.login("jansen")
		f.advance(time.Millisecond)
		if s.requests() != 2 {
			t.Fatalf("%d requests after the login", s.requests())
		}
	})
}

func TestStoreOutageDefersOnlyRemoteMailUntilTheStoreReturns(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s, m := f.oldAndRecent()
		s.set(func() { s.down = true })
		f.scheduler.Pause(false)
		f.advance(time.Second)
		wantBodies(t, m, "3")
		f.advance(time.Hour)
		f.enqueueFor("jansen", "4\r\n")
		f.advance(time.Second)
		wantBodies(t, m, "3 4")
		for _, msg := range f.wantQueued(customerQueue, 2) {
			if r := msg.To[0].LastReply; r.Code != 451 || msg.To[0].LastFault != fault.ObjectStore || msg.Attempts != 1 {
				t.Fatalf("%+v", msg)
			}
		}
		if q := f.accountQueue("jansen"); q.Failing || q.LastFault.Cause != fault.ObjectStore {
			t.Fatalf("%+v", q)
		}
		s.set(func() { s.down = false })
		f.advance(storePollInterval + time.Second)
		wantBodies(t, m, "3 4 1 2")
	})
}

func TestRemoteMailIsDeliveredThroughACrowdedCache(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s, m := f.oldAndRecent()
		s.set(func() { s.crowded, s.latency = true, time.Second })
		f.scheduler.Pause(false)
		f.advance(3 * time.Second)
		wantBodies(t, m, "1 2 3")
	})
}

func TestLocalMailOvertakesASlowStore(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s, m := f.oldAndRecent()
		s.set(func() { s.latency = 20 * time.Second })
		f.scheduler.Pause(false)
		f.advance(plan.MaxStoreDelay + time.Second)
		wantBodies(t, m, "3")
		f.enqueueFor("jansen", "4\r\n")
		f.advance(time.Second)
		wantBodies(t, m, "3 4")
		f.advance(s.latency)
		wantBodies(t, m, "3 4 1 2")
	})
}

func TestStoppedSessionLeavesLateMailToTheNext(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s, m := f.oldAndRecent()
		s.set(func() { s.latency = 20 * time.Second })
		f.scheduler.Pause(false)
		f.advance(10 * time.Second)
		f.scheduler.Stop(customerQueue)
		f.advance(s.latency)
		if wantBodies(t, m, "3 1 2"); m.connections() != 2 {
			t.Fatal(m.connections(), "connections")
		}
	})
}

func TestIdleTimeoutDuringALoadIsNotTheServersFailure(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s := f.useStore()
		f.addCustomer(&fakeMX{})
		f.enqueueFor("jansen", "1\r\n")
		f.offload(s, customerQueue)
		s.set(func() { s.latency = time.Hour })
		f.scheduler.Pause(false)
		f.advance(2 * time.Minute)
		if q := f.accountQueue("jansen"); q.Failing || q.LastFault.Cause != fault.ObjectStore {
			t.Fatalf("%+v", q)
		}
	}, func(c *Config) { c.CommandTimeout = 30 * time.Second })
}

func TestReadErrorNeverDeliversATruncatedMessage(t *testing.T) {
	causes := map[fault.Cause]error{fault.ObjectStore: io.ErrUnexpectedEOF, fault.ObjectDamaged: body.ErrObjectDamaged}
	for _, mode := range []string{"chunking", "pipelining", "plain"} {
		for want, cause := range causes {
			for goodOpen := range 2 { // fail before the transaction, or within it
				withFixture(t, func(t *testing.T, f *fixture) {
					s, m := f.useStore(), f.addCustomer(&fakeMX{extensions: serverModes[mode].extensions})
					f.enqueueFor("jansen", strings.Repeat("line\r\n", 50_000))
					f.offload(s, customerQueue)
					s.set(func() { s.readErr, s.goodOpen = cause, goodOpen })
					f.scheduler.Pause(false)
					f.advance(time.Second)
					f.enqueueFor("jansen", "2\r\n")
					f.advance(time.Second)
					wantBodies(t, m, "2")
					if msg, q := f.wantQueued(customerQueue, 1)[0], f.accountQueue("jansen"); msg.To[0].LastFault != want || q.Failing {
						t.Fatalf("%s, %d: %+v %+v", mode, goodOpen, msg, q)
					}
				})
			}
		}
	}
}

func TestShutdownOfTheCacheDefersNothing(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s, _ := f.oldAndRecent()
		s.set(func() { s.readErr = context.Canceled })
		f.scheduler.Pause(false)
		f.advance(time.Second)
		if msg, q := f.messages(customerQueue)[0], f.accountQueue("jansen"); msg.Attempts != 0 || q.Next > f.now() && q.Claim == nil {
			t.Fatalf("%+v %+v", msg, q)
		}
	})
}

func TestOutboundMailDoesNotExpireWhileTheStoreIsDown(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s, m := f.useStore(), f.serve("192.0.2.25:25", &fakeMX{})
		q := spool.OutboundQueue("remote.example")
		f.enqueue(q, mail.Envelope{From: "a@jansen.example"}, "1\r\n", "b@remote.example")
		f.offload(s, q)
		s.set(func() { s.down = true })
		f.scheduler.Pause(false)
		for range 20 {
			f.clockSkew.Add(int64(12 * time.Hour))
			f.advance(10 * time.Minute)
			if res, err := f.Expire(context.Background(), spool.Expire{Limit: 10}); err != nil || res.Messages != 0 {
				t.Fatal(res, err)
			}
		}
		if left := f.wantQueued(q, 1)[0].Expires.Sub(f.now()); left < 23*time.Hour {
			t.Fatal("the message expires in", left)
		}
		s.set(func() { s.down = false })
		f.advance(time.Minute)
		wantBodies(t, m, "1")
	}, func(c *Config) { c.Smarthost = "192.0.2.25:25" })
}

func TestSessionsAvoidNodesThatCannotReadTheStore(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		remote := map[spool.BodyID]bool{}
		for _, n := range f.nodes {
			n.cancel()
			<-n.done
		}
		for name, n := range f.nodes {
			n.RemoteBodies = &fakeStore{remote: remote, readyAt: map[spool.BodyID]time.Time{}, down: name != "n3"}
			n.Pause(true)
		}
		for _, n := range f.nodes {
			n.run()
		}
		servers := f.addCustomers(1, slowServers(0))
		f.enqueueFor("c1", "1\r\n")
		remote[f.messages(spool.AccountQueue("c1"))[0].Body] = true
		for _, name := range []string{"n3", "n2", "n1"} {
			f.nodes[name].Pause(false)
		}
		f.advance(time.Hour)
		f.wantDelivered(servers, "1")
	})
}
