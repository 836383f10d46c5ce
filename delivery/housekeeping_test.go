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
	story(t, func(t *testing.T, w *world) {
		m := w.jansen(&mx{offers: allOffers})
		w.net.silence(jansensServer, true)
		w.mail("jansen", "x\r\n")
		w.pass(time.Minute)
		w.stop() // the planner is gone; the housekeeper alone brings the queue back
		keeper := w.pusher.NewHousekeeper(w, spool.Reader{R: w.db})
		ctx := t.Context()
		go keeper.Run(ctx)
		w.pass(time.Second)
		if w.metric("delivery_sweeps_total") != 1 {
			t.Fatal("a node that never swept sweeps at once")
		}
		q := w.queue("jansen")
		if q.Next > mail.At(time.Now()) || q.Cause != spool.CauseSweep {
			t.Fatalf("%+v", q)
		}
		w.pass(4*time.Hour + time.Minute)
		if n := w.metric("delivery_sweeps_total"); n != 2 {
			t.Fatal(n, "sweeps")
		}
		keeper.Active(false)
		w.pass(8 * time.Hour)
		if n := w.metric("delivery_sweeps_total"); n != 2 {
			t.Fatal(n, "sweeps while another node keeps house")
		}
		w.net.silence(jansensServer, false)
		w.ended = make(chan struct{})
		w.start()
		w.pass(time.Second)
		if w.left(jansensQueue, 0); len(m.got()) != 1 {
			t.Fatal("the swept queue was not pushed")
		}
	})
}

// What the filter and the history want done may take long, and waits for nobody's mail.
func TestNoQueueWaitsForAChore(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.stop()
		w.ended = make(chan struct{})
		var done atomic.Int64
		keeper := w.pusher.NewHousekeeper(w, spool.Reader{R: w.db})
		keeper.Also("slow", func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		keeper.Also("quick", func(context.Context) error { done.Add(1); return nil })
		keeper.Active(false)
		go keeper.Run(t.Context())
		w.pass(time.Minute)
		if done.Load() != 0 {
			t.Error("a follower has done a chore")
		}
		keeper.Active(true)
		w.pass(time.Second)
		if w.metric("delivery_sweeps_total") != 1 {
			t.Error("the sweep of a new leader waits for a chore")
		}
		w.pass(keepTimeout)
		if done.Load() != 1 {
			t.Error("a chore that takes too long holds up the others")
		}
		w.start()
	})
}

// TestLostScheduleRowIsRepaired: the timer's row is removed by a fault.
func TestLostScheduleRowIsRepaired(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := w.jansen(&mx{offers: allOffers})
		go w.pusher.NewHousekeeper(w, spool.Reader{R: w.db}).Run(t.Context())
		w.net.silence(jansensServer, true)
		w.mail("jansen", "x\r\n")
		w.pass(time.Minute)
		b := w.db.Begin()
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
		if n, _ := (spool.Reader{R: w.db}).CountUnscheduled(); n != 1 {
			t.Fatal("the row is still there", keys)
		}
		w.net.silence(jansensServer, false)
		w.pass(6 * time.Minute)
		w.left(jansensQueue, 0)
		if n := w.metric("delivery_repaired_total"); n != 1 || len(m.got()) != 1 {
			t.Fatal(n)
		}
	})
}

// counted counts the housekeeper's commands.
type counted struct {
	Upkeep
	sweeps, expires atomic.Int64
}

// ProposeCommand implements command.Proposer.
func (c *counted) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case spool.Sweep:
		return c.Sweep(ctx, cmd)
	}
	return c.Upkeep.ProposeCommand(ctx, req)
}

func (c *counted) Sweep(ctx context.Context, s spool.Sweep) (spool.SweepResult, error) {
	c.sweeps.Add(1)
	return command.Propose(ctx, c.Upkeep, s)
}

func (c *counted) Expire(ctx context.Context, e spool.Expire) (spool.ExpireResult, error) {
	c.expires.Add(1)
	return c.Upkeep.Expire(ctx, e)
}

func TestAFollowerKeepsNoHouseAndANewLeaderBeginsAtOnce(t *testing.T) {
	cityStory(t, 2, func(t *testing.T, w *town) {
		up := &counted{Upkeep: w.world}
		keeper := w.nodes["n2"].NewHousekeeper(up, spool.Reader{R: w.db})
		go keeper.Run(t.Context())
		w.pass(9 * time.Hour)
		if up.sweeps.Load() != 0 || up.expires.Load() != 0 {
			t.Fatal(up.sweeps.Load(), up.expires.Load(), "commands of a follower")
		}
		w.pass(20 * time.Second) // amid the times at which it would look
		keeper.Active(true)
		keeper.Active(true)
		w.pass(time.Millisecond)
		if up.sweeps.Load() != 2 { // the sweep that is due, and the watchdog
			t.Fatal(up.sweeps.Load(), "sweeps of a new leader")
		}
	})
}
