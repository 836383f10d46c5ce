package stress

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// simulateOperator randomly removes, holds and releases queued messages until stop is closed. It records the
// results in the ledger.
func simulateOperator(s *server, l *harness.Ledger, r *rand.Rand, stop chan struct{}) {
	act := func(action, id string) error {
		ctx, cancel := context.WithTimeout(context.Background(), 40*time.Second)
		defer cancel()
		p, err := s.API.Act(ctx, wire.Action{Action: action, IDs: []string{id}, Reason: "ordeal"}, nil)
		if err == nil && p.Failed > 0 {
			err = fmt.Errorf("%v", p.Errors)
		}
		return err
	}
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(r.IntN(60)) * time.Millisecond):
		}
		e := l.PickRecent(r)
		if e == nil {
			continue
		}
		switch r.IntN(3) {
		case 0:
			l.WithLock(func() { e.MaybeRemoved = true })
			if act("remove", e.ID) == nil {
				l.WithLock(func() { e.RemovedAt = time.Now() })
			}
		case 1:
			if act("hold", e.ID) == nil {
				l.WithLock(func() { e.HeldAt = time.Now() })
			}
		case 2:
			l.WithLock(func() { e.HeldAt = time.Time{} })
			act("release", e.ID)
		}
	}
}

// simulateLogins reports random logins and logouts until stop is closed.
func simulateLogins(s *server, customers []*harness.Customer, r *rand.Rand, stop chan struct{}) {
	for n := 0; ; n++ {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(r.IntN(40)) * time.Millisecond):
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		s.API.SendLogin(ctx, wire.LoginEvent{Login: customers[r.IntN(len(customers))].Login, Event: []string{"start", "stop"}[r.IntN(2)],
			NAS: "nas1", Session: fmt.Sprint(n / 2)})
		cancel()
	}
}

// releaseAll releases all held messages, including those whose hold was never acknowledged.
func releaseAll(t testing.TB, s *server, l *harness.Ledger) {
	t.Helper()
	l.ReleaseAll()
	if _, err := s.API.Act(context.Background(), wire.Action{Action: "release", Filter: &wire.Filter{State: "hold"}, All: true}, nil); err != nil {
		t.Fatal(err)
	}
}

// The server is stopped at random times, usually with SIGKILL and sometimes with SIGTERM. Some kills hit it during
// startup. Some mail is forwarded, and must be delivered or returned.
func TestKilledRepeatedlyLosesNoMail(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := newServer(t, harness.Settings{"node.raft.snapshot_bytes": "8MiB", "node.store.memtable_size": "4MiB"}.With(forwardSettings(t)))
	s.Expected = append(s.Expected, "cannot store message") // logged during shutdown
	s.Start()
	ledger, r := harness.NewLedger(), harness.Rand(1)
	customers := newCustomers(t, s, ledger, 6)
	forwarder := newForwarder(s, ledger, len(customers))
	load := &harness.Load{Ledger: ledger, Addrs: []string{s.SMTP()}, NewRand: harness.Rand, Accounts: len(customers) + 1, Size: harness.RandomMessageSize, Pause: func(r *rand.Rand) int { return r.IntN(60) }}
	load.Start(6)
	stop := make(chan struct{})
	done := make(chan struct{}, 3)
	for _, task := range []func(){
		func() { toggleCustomers(t, customers, harness.Rand(2), stop) },
		func() { simulateOperator(s, ledger, harness.Rand(3), stop) },
		func() { simulateLogins(s, customers, harness.Rand(4), stop) },
	} {
		go func() { task(); done <- struct{}{} }()
	}
	terms, startupKills, n := 0, 0, 0
	for n < *kills {
		time.Sleep(time.Duration(100+r.IntN(1000)) * time.Millisecond)
		switch k := r.IntN(10); {
		case k == 0:
			terms++
			s.Stop()
		case k < 3:
			s.Kill()
			s.Launch()
			time.Sleep(time.Duration(r.IntN(250)) * time.Millisecond)
			s.Kill()
			startupKills++
			n += 2
		default:
			s.Kill()
			n++
		}
		s.Start()
		harness.Until(t, "there is load", func() bool { return ledger.Acked() >= 20*n })
	}
	time.Sleep(time.Second)
	load.Stop()
	close(stop)
	for range cap(done) {
		<-done
	}
	for _, c := range customers {
		startCustomer(t, c)
	}
	releaseAll(t, s, ledger)
	forwarder.drain()
	s.Stop()
	t.Logf("%d kills, %d of them during a start; %d times asked to stop", n, startupKills, terms)
	audit(t, ledger, s)
}
