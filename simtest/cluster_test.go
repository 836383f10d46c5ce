package simtest

import (
	"testing"
	"time"

	"bsmtpd/node/config"
	"bsmtpd/test/tier"
)

// Mail sent to any node is delivered.
func TestAClusterTakesAndDeliversMail(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, nil, func(w *World) {
		w.AddAccount("jansen")
		messages := w.SendMail(3)
		w.Sleep(time.Second)
		w.WantDelivered("jansen", messages...)
		w.Sleep(10 * time.Minute)
	})
}

// Clocks may differ by up to a minute, which is longer than a short claim lasts. Sessions on followers must still
// keep their claims.
func TestNodesWhoseClocksAreAheadPushMail(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, func(c *config.Config) { c.Delivery.ClaimTTL = 30 * time.Second }, func(w *World) {
		names := []string{"jansen", "pietersen", "devries"}
		for _, n := range w.cluster.nodes {
			if n != w.cluster.leader() {
				n.SetClockSkew(50 * time.Second)
			}
		}
		for _, name := range names {
			w.AddAccount(name)
			w.Server(name).SetBehavior(Behavior{Delay: 5 * time.Second})
		}
		for _, name := range names {
			w.Send(w.NewMessage(1000, name))
		}
		w.Sleep(5 * time.Minute)
		for _, name := range names {
			if n := w.QueueLen("account/" + name); n > 0 {
				t.Errorf("%s has not got %d messages", name, n)
			}
		}
	})
}
