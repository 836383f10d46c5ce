package simtest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

// runOutageMove runs a scenario with two started clusters, between which the account movedLogin can move.
func runOutageMove(t *testing.T, scenario func(w *World, r *moveRun)) {
	tier.NoRace(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 1)
		defer w.close()
		r := newMoveRun(w, 1)
		defer r.close()
		for _, s := range r.sides() {
			retryEachMinute(s.Config)
			s.Start()
		}
		w.addWatchedAccount(movedLogin, "1m")
		scenario(w, r)
	})
}

func TestAnOutageMovesWithItsAccount(t *testing.T) {
	runOutageMove(t, func(w *World, r *moveRun) {
		w.SetRefusing(movedLogin, true)
		w.SendMail(1)
		w.Sleep(4 * time.Minute)
		r.operate(r.startMove())
		r.runUntil("the source forwards mail", func() bool { return r.source.out.IsForwarding() })
		r.destination.Sleep(4 * time.Minute)
		r.destination.wantNotices(movedLogin, noticeDown)
		w.SetRefusing(movedLogin, false)
		r.destination.Sleep(3 * time.Minute)
		r.destination.wantNotices(movedLogin, noticeDown, noticeResumed)
	})
}

// A move copies the last delivery of a queue, but not the route that made it.
func TestAMoveEndsNoOutageOfASecondRoute(t *testing.T) {
	runOutageMove(t, func(w *World, r *moveRun) {
		w.addDeadRoute(movedLogin)
		w.Sleep(4 * time.Minute)
		w.SendMail(1)
		w.Sleep(time.Minute)
		w.mustCallAPI("queue hold", func(ctx context.Context, c *client.Client) error {
			return c.HoldQueue(ctx, "account/"+movedLogin, wire.QueueHold{})
		})
		r.operate(r.startMove())
		r.runUntil("the source forwards mail", func() bool { return r.source.out.IsForwarding() })
		r.destination.Sleep(4 * time.Minute)
		r.destination.wantNotices(movedLogin, noticeDown)
	})
}
