package simtest

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/test/tier"
)

// Neither side of an idle move warns while both run, or about a short outage. Each reports the other's absence.
func TestEachSideOfAMoveNoticesThatTheOtherIsGone(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 1)
		defer w.close()
		r := newMoveRun(w, 1)
		defer r.close()
		r.setUp()
		r.operate(r.startMove())
		r.runUntil("the account has moved", func() bool { return r.source.out.IsForwarding() })
		expectAfter := func(d time.Duration, s *moveSide, want string) {
			t.Helper()
			for timeout, waiting := time.After(d), true; waiting; {
				select {
				case m := <-r.proxy.messages:
					r.handle(m)
				case <-timeout:
					waiting = false
				}
			}
			var warnings string
			s.mustCallAPI("status", func(ctx context.Context, c *client.Client) error {
				status, err := c.Status(ctx)
				warnings = strings.Join(status.Warnings, "\n")
				return err
			})
			if !strings.Contains(warnings, want) || want == "" && strings.Contains(warnings, movedLogin) {
				t.Errorf("the warnings are %q, want %q", warnings, want)
			}
		}
		r.onMessage = func(m *moveMessage) { m.drop = true }
		expectAfter(90*time.Second, &r.source, "")
		expectAfter(90*time.Second, &r.source, "if it is gone permanently")
		r.onMessage = func(*moveMessage) {}
		expectAfter(time.Minute, &r.source, "")
		expectAfter(time.Hour, &r.destination, "")

		r.source.cluster.nodes[0].Stop()
		expectAfter(61*time.Minute, &r.destination, `run "bsmtpd account move jansen --end-forwarding"`)
		r.destination.mustCallAPI("--end-forwarding", func(ctx context.Context, c *client.Client) error {
			_, err := c.EndMoveForwarding(ctx, movedLogin, false)
			return err
		})
		expectAfter(time.Second, &r.destination, "")
	})
}
