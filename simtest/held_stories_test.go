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

// Whoever holds mail to the world, or suspends its delivery, has not decided that it goes back: not while that lasts, and
// not before the other side had a day to take it afterwards (doc/design/queue.md).
func TestMailToTheWorldDoesNotGoBackWhileItIsHeld(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	life, out := tier.Pick[time.Duration](1, 1, 5)*24*time.Hour, "out/"+worldDomain
	suspend := func(scope string, d time.Duration) operation {
		return func(ctx context.Context, c *client.Client) error {
			s := wire.Suspension{Scope: scope}
			if d != 0 {
				s.Until = time.Now().Add(d)
			}
			return c.Suspend(ctx, s)
		}
	}
	resume := func(scope string) operation {
		return func(ctx context.Context, c *client.Client) error { return c.Resume(ctx, scope) }
	}
	hold := func(h wire.QueueHold) operation {
		return func(ctx context.Context, c *client.Client) error { return c.HoldQueue(ctx, out, h) }
	}
	held := life + 30*time.Hour
	for name, of := range map[string]struct{ begin, end operation }{
		"its queue":               {hold(wire.QueueHold{}), func(ctx context.Context, c *client.Client) error { return c.ReleaseQueue(ctx, out) }},
		"all delivery":            {suspend("all", 0), resume("all")},
		"delivery to its domain":  {suspend(out, 0), resume(out)},
		"all delivery for a time": {suspend("all", held), nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			StoryOf(t, 1, func(c *config.Config) { c.Spool.OutboundLifetime = life }, func(w *World) {
				w.Account("jansen")
				home := w.Elsewhere(worldDomain)
				w.Net.Silence(home.addr, true)
				w.bounce().Forgive()
				w.Sleep(time.Hour)
				w.must("hold", of.begin)
				w.Sleep(held)
				if n := w.Waiting(out); n != 1 {
					t.Errorf("%d notifications wait while they are held", n)
				}
				if of.end != nil {
					w.must("release", of.end)
				}
				w.Sleep(23 * time.Hour)
				if n := w.Waiting(out); n != 1 {
					t.Errorf("%d notifications wait 23 hours after their release", n)
				}
				w.Sleep(2 * time.Hour)
				if n := w.Waiting(out); n != 0 {
					t.Errorf("%d notifications wait without an end", n)
				}
			})
		})
	}
}
