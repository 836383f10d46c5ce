package simtest

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

func enableFilter(a *wire.Account) { a.Filtered = true }

// sendUntilAccepted retries messages until all are accepted, as a mail server would, and returns the number of
// attempts. It fails the test after maxTries.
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
			w.Fatalf("%d messages were not accepted after %d attempts: %s", len(pending), tries, pending[0].LastReply())
		}
		if tries > 0 {
			w.Sleep(interval)
		}
		tries++
		w.Send(pending...)
	}
}

// An unknown client passes greylisting when it retries and is not greylisted again, although the node crashes after
// each step.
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

// A crash loses the greylist entries that the node has not committed yet. That costs the sender another delay, but
// loses no mail.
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

// A leader change does not prolong greylisting, and a client that has passed is not greylisted again.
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
