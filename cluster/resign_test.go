package cluster

import (
	"errors"
	"testing"
	"time"

	"bsmtpd/mail"
)

// All nodes are stopped at once, and one still has results to commit.
func TestStoppingNodesLingerForDrainingPeer(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		tc.addAccount(tc.leader(), "jansen")
		busy := tc.leader()
		idle := tc.followers()
		busy.Resign(t.Context())
		for _, o := range idle {
			tc.closeInBackground(o.Node)
		}
		tc.eventually("the others have nothing under way", func() error {
			for _, o := range idle {
				if !o.departure.drained.Load() {
					return errors.New(o.name + " has")
				}
			}
			return nil
		})
		time.Sleep(2 * resignRetry) // without lingering they would have stopped by now
		if _, err := busy.sendMail(t.Context(), "text", "jansen"); err != nil {
			t.Error(err)
		}
		busy.Close()
		tc.closing.Wait()
	})
}

// All nodes are stopped at once. The last one has a pending message that can no longer be committed, and must wait
// neither for that nor for a leadership transfer.
func TestTheLastNodeStopsWithoutWaiting(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, func(o *Options) { o.ApplyTimeout = time.Hour })
		tc.addAccount(tc.leader(), "jansen")
		last := tc.leader()
		for _, o := range tc.followers() {
			tc.stop(o)
		}
		result := make(chan error)
		go func() {
			_, err := last.sendMail(t.Context(), "text", "jansen")
			result <- err
		}()
		last.Resign(t.Context())
		if err := <-result; !errors.Is(err, mail.ErrEnding) || mail.KindOf(err) != mail.Unavailable {
			t.Errorf("the message on its way ended with %v", err)
		}
		start := time.Now()
		tc.stop(last)
		t.Log("the last one ended in", time.Since(start))
	})
}
