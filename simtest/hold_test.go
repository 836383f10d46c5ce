package simtest

import (
	"context"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/node/config"
	"bsmtpd/test/tier"
)

// Holding or suspending outbound mail must not make it bounce. It expires neither during the hold nor in the day
// after, which gives the remote server time to accept it (doc/design/queue.md).
func TestOutboundMailDoesNotExpireWhileHeld(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	lifetime, queue := 24*time.Hour, "out/"+senderDomain
	suspend := func(scope string, d time.Duration) apiCall {
		return func(ctx context.Context, c *client.Client) error {
			s := wire.Suspension{Scope: scope}
			if d != 0 {
				s.Until = time.Now().Add(d)
			}
			return c.Suspend(ctx, s)
		}
	}
	resume := func(scope string) apiCall {
		return func(ctx context.Context, c *client.Client) error { return c.Resume(ctx, scope) }
	}
	hold := func(h wire.QueueHold) apiCall {
		return func(ctx context.Context, c *client.Client) error { return c.HoldQueue(ctx, queue, h) }
	}
	holdTime := lifetime + 30*time.Hour
	for name, tc := range map[string]struct{ begin, end apiCall }{
		"its queue":               {hold(wire.QueueHold{}), func(ctx context.Context, c *client.Client) error { return c.ReleaseQueue(ctx, queue) }},
		"all delivery":            {suspend("all", 0), resume("all")},
		"delivery to its domain":  {suspend(queue, 0), resume(queue)},
		"all delivery for a time": {suspend("all", holdTime), nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			RunWith(t, 1, func(c *config.Config) { c.Spool.OutboundLifetime = lifetime }, func(w *World) {
				w.AddAccount("jansen")
				senderMX := w.AddRemoteMX(senderDomain)
				w.Net.SetBlackhole(senderMX.addr, true)
				w.causeBounce().AllowLoss()
				w.Sleep(time.Hour)
				w.mustCallAPI("hold", tc.begin)
				w.fastForward(holdTime)
				if n := w.QueueLen(queue); n != 1 {
					t.Errorf("%d notifications wait while they are held", n)
				}
				if tc.end != nil {
					w.mustCallAPI("release", tc.end)
				}
				w.Sleep(23 * time.Hour)
				if n := w.QueueLen(queue); n != 1 {
					t.Errorf("%d notifications wait 23 hours after their release", n)
				}
				w.Sleep(2 * time.Hour)
				if n := w.QueueLen(queue); n != 0 {
					t.Errorf("%d notifications wait without an end", n)
				}
			})
		})
	}
}
