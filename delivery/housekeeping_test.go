package delivery

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestHousekeeping(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.net.blackhole(customerAddr, true)
		f.enqueueFor("jansen", "x\r\n")
		f.advance(time.Minute)
		f.stop() // stop the scheduler, so that only the housekeeper can make the queue due
		housekeeper := f.scheduler.NewHousekeeper(f, spool.Reader{R: f.db})
		ctx := t.Context()
		go housekeeper.Run(ctx)
		f.advance(time.Second)
		if f.metric("delivery_sweeps_total") != 1 {
			t.Fatal("a node that never swept sweeps at once")
		}
		q := f.accountQueue("jansen")
		if q.Next > mail.At(time.Now()) || q.Cause != spool.CauseSweep {
			t.Fatalf("%+v", q)
		}
		f.advance(4*time.Hour + time.Minute)
		if n := f.metric("delivery_sweeps_total"); n != 2 {
			t.Fatal(n, "sweeps")
		}
		housekeeper.SetActive(false)
		f.advance(8 * time.Hour)
		if n := f.metric("delivery_sweeps_total"); n != 2 {
			t.Fatal(n, "sweeps while another node keeps house")
		}
		f.net.blackhole(customerAddr, false)
		f.done = make(chan struct{})
		f.start()
		f.advance(time.Second)
		if f.wantQueued(customerQueue, 0); len(m.received()) != 1 {
			t.Fatal("the swept queue was not pushed")
		}
	})
}

// Tasks for the filter and the history may be slow, and must not delay mail.
func TestHousekeepingTasksDoNotDelayQueues(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.stop()
		f.done = make(chan struct{})
		var done atomic.Int64
		housekeeper := f.scheduler.NewHousekeeper(f, spool.Reader{R: f.db})
		housekeeper.AddTask("slow", func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		housekeeper.AddTask("quick", func(context.Context) error { done.Add(1); return nil })
		housekeeper.SetActive(false)
		go housekeeper.Run(t.Context())
		f.advance(time.Minute)
		if done.Load() != 0 {
			t.Error("a follower has done a chore")
		}
		housekeeper.SetActive(true)
		f.advance(time.Second)
		if f.metric("delivery_sweeps_total") != 1 {
			t.Error("the sweep of a new leader waits for a chore")
		}
		f.advance(housekeepingTimeout)
		if done.Load() != 1 {
			t.Error("a chore that takes too long holds up the others")
		}
		f.start()
	})
}

// The test deletes a queue's schedule record to simulate a bug.
func TestLostScheduleRowIsRepaired(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		go f.scheduler.NewHousekeeper(f, spool.Reader{R: f.db}).Run(t.Context())
		f.net.blackhole(customerAddr, true)
		f.enqueueFor("jansen", "x\r\n")
		f.advance(time.Minute)
		b := f.db.Begin()
		var err error
		var keys [][]byte
		for k := range b.Scan([]byte("s"), []byte("t"), &err) {
			if strings.Contains(string(k), "account/jansen") {
				keys = append(keys, append([]byte(nil), k...))
			}
		}
		for _, k := range keys {
			b.Delete(k)
		}
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		if n, _ := (spool.Reader{R: f.db}).CountUnscheduled(); n != 1 {
			t.Fatal("the row is still there", keys)
		}
		f.net.blackhole(customerAddr, false)
		f.advance(6 * time.Minute)
		f.wantQueued(customerQueue, 0)
		if n := f.metric("delivery_repaired_total"); n != 1 || len(m.received()) != 1 {
			t.Fatal(n)
		}
	})
}

// countingSpool counts the housekeeper's commands.
type countingSpool struct {
	HousekeepingSpool
	sweeps, expires atomic.Int64
}

// ProposeCommand implements command.Proposer.
func (c *countingSpool) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case spool.Sweep:
		return c.Sweep(ctx, cmd)
	}
	return c.HousekeepingSpool.ProposeCommand(ctx, req)
}

func (c *countingSpool) Sweep(ctx context.Context, s spool.Sweep) (spool.SweepResult, error) {
	c.sweeps.Add(1)
	return command.Propose(ctx, c.HousekeepingSpool, s)
}

func (c *countingSpool) Expire(ctx context.Context, e spool.Expire) (spool.ExpireResult, error) {
	c.expires.Add(1)
	return c.HousekeepingSpool.Expire(ctx, e)
}

func TestHousekeepingStartsOnBecomingLeader(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		sp := &countingSpool{HousekeepingSpool: f.fixture}
		housekeeper := f.nodes["n2"].NewHousekeeper(sp, spool.Reader{R: f.db})
		go housekeeper.Run(t.Context())
		f.advance(9 * time.Hour)
		if sp.sweeps.Load() != 0 || sp.expires.Load() != 0 {
			t.Fatal(sp.sweeps.Load(), sp.expires.Load(), "commands of a follower")
		}
		f.advance(20 * time.Second) // between two periodic checks
		housekeeper.SetActive(true)
		housekeeper.SetActive(true)
		f.advance(time.Millisecond)
		if sp.sweeps.Load() != 2 { // the full sweep that is due and the repair sweep
			t.Fatal(sp.sweeps.Load(), "sweeps of a new leader")
		}
	})
}
