package delivery

import (
	"math/rand/v2"
	"net/netip"
	"testing"

	"bsmtpd/delivery/session"
)

// countSick returns how many of 1,000 comparisons find a node sick, if it and the other nodes lose the given shares of
// their connections.
func countSick(own, others float64) (sick int) {
	rng := rand.New(rand.NewPCG(1, 0))
	connect := func(c *comparison, share float64) (results []session.Reachability) {
		for range c.servers {
			r := session.Reachability{Status: session.ReachUnreachable}
			if rng.Float64() >= share {
				r = session.Reachability{Status: session.ReachReplied, Server: session.Server{Addr: netip.MustParseAddrPort("192.0.2.1:25")}}
			}
			results = append(results, r)
		}
		return results
	}
	for range 1000 {
		c := comparison{servers: make([]comparedServer, minMissedServers)}
		for c.recordRound(connect(&c, own), connect(&c, others)) && !c.isHealthy() {
			if c.isSick() {
				sick++
				break
			}
		}
	}
	return sick
}

func TestAComparisonBlamesOnlyANodeThatIsWorse(t *testing.T) {
	for _, share := range []float64{0.1, 0.3, 0.5, 0.7, 0.9} {
		if sick := countSick(share, share); sick > 0 {
			t.Errorf("all nodes lose %.0f%%, and one is sick in %d comparisons", 100*share, sick)
		}
	}
	if sick := countSick(0.5, 0); sick < 700 {
		t.Errorf("a node that alone loses half is sick in only %d comparisons", sick)
	}
}
