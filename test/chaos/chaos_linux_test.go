package chaos

import (
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// TestNothingIsLostWhateverBefallsTheNodes is the whole of it: load, faults, healing,
// and the comparison of what was promised with what came.
func TestNothingIsLostWhateverBefallsTheNodes(t *testing.T) {
	tier.Integration(t)
	w := newTown(t, *size, 6)
	w.say("seed %d, %d nodes, %.1f minutes", harness.Seed(), *size, *minutes)
	w.live(8)
	w.plague(time.Duration(*minutes * float64(time.Minute)))
	w.net.Heal()
	w.settled("all faults")
	harness.Until(t, "there was load", func() bool { return float64(w.ledger.Acked()) >= max(120, 60**minutes*5) })
	w.rest()
	w.say("drains; %s; replies %v", w.net, w.ledger.Replies())
	w.drain()
	w.alike()
	w.audit()
}

// alike stops the nodes and compares their rows. Those that end at the same entry must
// be the same. So that all do, none hears of the others any more once all have applied
// the same: a node that stops gives away what it leads, and that makes entries. An entry
// that was made just before is why there is more than one try.
func (w *town) alike() {
	w.t.Helper()
	const tries = 5
	ends := map[uint64]string{}
	for try := range tries {
		if try > 0 {
			w.settled("the comparison of rows")
		}
		clear(ends)
		for _, n := range w.nodes {
			w.surprised(n, "none")
		}
		w.still()
		w.separate()
		w.together((*node).stop)
		w.net.Heal()
		for _, n := range w.nodes {
			applied, hash := n.verify()
			w.say("%s: rows up to entry %d, digest %.16s", n.Name(), applied, hash)
			if was := ends[applied]; was != "" && was != hash || hash == "" {
				w.t.Errorf("%s has other rows than another node has up to the same entry %d", n.Name(), applied)
			}
			ends[applied] = hash
		}
		if len(ends) == 1 || w.t.Failed() {
			break
		}
	}
	if len(ends) > 1 {
		w.t.Errorf("the nodes' rows end at different entries after %d tries: %v", tries, ends)
	}
}

// still waits until all nodes have applied the same entries, and know that these are committed.
func (w *town) still() {
	w.t.Helper()
	harness.Until(w.t, "all nodes have applied the same entries", func() bool {
		c, err := w.nodes[0].Cluster()
		if err != nil || len(c.Members) != len(w.nodes) {
			return false
		}
		for _, m := range c.Members {
			if !m.Reachable || m.Applied != c.Members[0].Applied {
				return false
			}
		}
		return true
	})
}

// separate cuts every line between two nodes.
func (w *town) separate() {
	for _, a := range w.nodes {
		for _, b := range w.nodes[:a.n-1] {
			w.net.Both(a.n, b.n, cut)
		}
	}
}

func (w *town) audit() {
	w.t.Helper()
	a := w.ledger.Audit(w.why)
	for _, f := range a.Faults[:min(20, len(a.Faults))] {
		w.t.Error(f)
	}
	if len(a.Faults) > 20 {
		w.t.Errorf("and %d faults more", len(a.Faults)-20)
	}
	if w.t.Failed() {
		for _, f := range w.faults {
			w.t.Log(f)
		}
	}
	kinds := map[string]int{}
	for _, f := range w.faults {
		kinds[f.kind]++
	}
	w.say("seed %d: %s; %d faults %v; %d logins told, %d unheard", harness.Seed(), a, len(w.faults), kinds, w.logins.Load(), w.unheard.Load())
}
