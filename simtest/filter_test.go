package simtest

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

func enableFilter(a *wire.Account) { a.Filtered = true }

// sendUntilAccepted sends letters again and again, as a mail server does with what it must keep, and gives
// how often it had to.
func (w *World) sendUntilAccepted(interval time.Duration, maxTries int, messages ...*Message) (tries int) {
	w.t.Helper()
	for {
		var pending []*Message
		for _, msg := range messages {
			if !msg.IsAccepted() {
				pending = append(pending, msg)
			}
		}
		if len(pending) == 0 {
			return tries
		}
		if tries == maxTries {
			w.Fatalf("%d messages are not taken after %d tries: %s", len(pending), tries, pending[0].LastReply())
		}
		if tries > 0 {
			w.Sleep(interval)
		}
		tries++
		w.Send(pending...)
	}
}

// A server that nobody knows comes again, and is known from then on, though the node dies.
func TestAGreylistedServerIsKnownAfterACrash(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccountWith("jansen", enableFilter)
		first := w.TrySendMail(1)[0]
		if !strings.HasPrefix(first.LastReply(), "452 4.7.1") {
			w.Fatalf("the first message from an unknown server got %q", first.LastReply())
		}
		w.Sleep(5 * time.Second)
		w.Crash()
		w.Restart()
		w.Sleep(5 * time.Minute)
		if n := w.sendUntilAccepted(0, 1, first); n != 1 {
			w.Errorf("it came %d times", n)
		}
		w.Sleep(5 * time.Second)
		w.Crash()
		w.Restart()
		w.WantDelivered("jansen", append([]*Message{first}, w.SendMail(3)...)...)
	})
}

// What a node has not told yet is lost with it: that costs another wait, and no mail.
func TestGreylistingForgetsASecondAtMost(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccountWith("jansen", enableFilter)
		msg := w.TrySendMail(1)[0]
		w.Crash()
		w.Restart()
		if n := w.sendUntilAccepted(6*time.Minute, 3, msg); n > 2 {
			w.Errorf("it came %d more times", n)
		}
		w.Sleep(time.Minute)
		w.WantDelivered("jansen", msg)
	})
}

// Over a change of the leader nobody waits longer, and an address that the customer's server
// does not know stays unknown on every node.
func TestGreylistSurvivesALeaderChange(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, nil, func(w *World) {
		w.AddAccountWith("jansen", enableFilter)
		msg := w.TrySendMail(1)[0]
		w.Sleep(5 * time.Second)
		old := w.cluster.leader()
		old.Crash()
		w.Sleep(6 * time.Minute)
		if n := w.sendUntilAccepted(0, 1, msg); n != 1 {
			w.Errorf("it came %d times", n)
		}
		w.Sleep(5 * time.Second)
		old.Restart()
		w.Sleep(time.Minute)
		w.WantDelivered("jansen", append([]*Message{msg}, w.SendMail(6)...)...)
	})
}
