package simtest

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

func filtered(a *wire.Account) { a.Filtered = true }

// come sends letters again and again, as a mail server does with what it must keep, and gives
// how often it had to.
func (w *World) come(again time.Duration, most int, letters ...*Letter) (tries int) {
	w.t.Helper()
	for {
		var rest []*Letter
		for _, l := range letters {
			if !l.Taken() {
				rest = append(rest, l)
			}
		}
		if len(rest) == 0 {
			return tries
		}
		if tries == most {
			w.Fatalf("%d letters are not taken after %d tries: %s", len(rest), tries, rest[0].Said())
		}
		if tries > 0 {
			w.Sleep(again)
		}
		tries++
		w.Post(rest...)
	}
}

// A server that nobody knows comes again, and is known from then on, though the node dies.
func TestAGreylistedServerIsKnownAfterACrash(t *testing.T) {
	t.Parallel()
	Story(t, func(w *World) {
		w.AccountWith("jansen", filtered)
		first := w.TryMail(1)[0]
		if !strings.HasPrefix(first.Said(), "452 4.7.1") {
			w.Fatalf("the first letter of a server that nobody knows is answered %q", first.Said())
		}
		w.Sleep(5 * time.Second)
		w.Crash()
		w.Restart()
		w.Sleep(5 * time.Minute)
		if n := w.come(0, 1, first); n != 1 {
			w.Errorf("it came %d times", n)
		}
		w.Sleep(5 * time.Second)
		w.Crash()
		w.Restart()
		w.Delivered("jansen", append([]*Letter{first}, w.Mail(3)...)...)
	})
}

// What a node has not told yet is lost with it: that costs another wait, and no mail.
func TestGreylistingForgetsASecondAtMost(t *testing.T) {
	t.Parallel()
	Story(t, func(w *World) {
		w.AccountWith("jansen", filtered)
		l := w.TryMail(1)[0]
		w.Crash()
		w.Restart()
		if n := w.come(6*time.Minute, 3, l); n > 2 {
			w.Errorf("it came %d more times", n)
		}
		w.Sleep(time.Minute)
		w.Delivered("jansen", l)
	})
}

// Over a change of the leader nobody waits longer, and an address that the customer's server
// does not know stays unknown on every node.
func TestAllNodesKnowWhomTheFilterHasMet(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	ClusterOf(t, 3, 1, nil, func(w *World) {
		w.AccountWith("jansen", filtered)
		l := w.TryMail(1)[0]
		w.Sleep(5 * time.Second)
		old := w.cluster.leader()
		old.Crash()
		w.Sleep(6 * time.Minute)
		if n := w.come(0, 1, l); n != 1 {
			w.Errorf("it came %d times", n)
		}
		w.Sleep(5 * time.Second)
		old.Restart()
		w.Sleep(time.Minute)
		w.Delivered("jansen", append([]*Letter{l}, w.Mail(6)...)...)
	})
}
