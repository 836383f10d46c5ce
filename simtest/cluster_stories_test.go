package simtest

import (
	"testing"
	"time"

	"bsmtpd/node/config"
	"bsmtpd/test/tier"
)

// Any node takes mail, and it arrives.
func TestAClusterTakesAndDeliversMail(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	ClusterOf(t, 3, 1, nil, func(w *World) {
		w.Account("jansen")
		letters := w.Mail(3)
		w.Sleep(time.Second)
		w.Delivered("jansen", letters...)
		w.Sleep(10 * time.Minute)
	})
}

// Clocks may differ by a minute, and claims be short: the followers' sessions hold theirs.
func TestNodesWhoseClocksAreAheadPushMail(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	ClusterOf(t, 3, 1, func(c *config.Config) { c.Delivery.ClaimTTL = 30 * time.Second }, func(w *World) {
		names := []string{"jansen", "pietersen", "devries"}
		for _, n := range w.cluster.nodes {
			if n != w.cluster.leader() {
				n.ClockIsWrong(50 * time.Second)
			}
		}
		for _, name := range names {
			w.Account(name)
			w.Server(name).Behave(Manner{Delay: 5 * time.Second})
		}
		for _, name := range names {
			w.Post(w.Write(1000, name))
		}
		w.Sleep(5 * time.Minute)
		for _, name := range names {
			if n := w.Waiting("account/" + name); n > 0 {
				t.Errorf("%s has not got %d messages", name, n)
			}
		}
	})
}
