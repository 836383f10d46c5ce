package delivery

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

var clusterSeed = flag.Uint64("cluster-seed", 0, "the only seed for TestRandomClusters; 0: several")

// The test randomly changes leaders, crashes and restarts nodes, breaks RPCs and queues mail. No queue may have two
// sessions at once, and no node may exceed its slots. All mail must arrive in order, with duplicates only if a node
// crashed during a session.
func TestRandomClusters(t *testing.T) {
	seeds := []uint64{1, 2, 3, 4, 5, 6}[:tier.Pick(2, 6, 6)]
	if *clusterSeed != 0 {
		seeds = []uint64{*clusterSeed}
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			withCluster(t, 3, func(t *testing.T, f *clusterFixture) { runRandomCluster(t, f, rand.New(rand.NewPCG(seed, 7))) }, withSessions(3))
		})
	}
}

func runRandomCluster(t *testing.T, f *clusterFixture, rng *rand.Rand) {
	servers := f.addCustomers(20, func(int) *fakeMX {
		return &fakeMX{extensions: allExtensions, onData: acceptAfter(time.Duration(rng.IntN(40)) * time.Second)}
	})
	node := func() *testNode { return f.nodes[fmt.Sprintf("n%d", 1+rng.IntN(3))] }
	up := map[*testNode]bool{}
	for _, m := range f.nodes {
		up[m] = true
	}
	leader := f.nodes["n1"]
	sent, crashes := make([]int, len(servers)), 0
	restart := func(m *testNode) {
		m.disconnected = make(chan struct{})
		m.partitioned.Store(false)
		m.run()
		up[m] = true
	}
	for range 150 {
		switch m := node(); rng.IntN(12) {
		case 0: // leadership moves, possibly to the same node
			if up[m] {
				leader.SetLeader(false)
				leader = m
				leader.SetLeader(true)
			}
		case 1:
			if up[m] {
				leaderDied := m == leader
				m.crash()
				up[m] = false
				crashes++
				if leaderDied {
					m.SetLeader(false)
				}
			}
		case 2, 3:
			if !up[m] {
				restart(m)
			}
		case 4: // break only the RPCs
			if up[m] {
				close(m.disconnected)
				m.disconnected = make(chan struct{})
			}
		default:
			i := rng.IntN(len(servers))
			sent[i]++
			f.enqueueFor(string(customerLogin(i)), fmt.Sprintf("%d\r\n", sent[i]))
		}
		if !up[leader] && rng.IntN(3) == 0 {
			if m := node(); up[m] {
				leader = m
				leader.SetLeader(true)
			}
		}
		f.advance(time.Duration(rng.IntN(10_000)) * time.Millisecond)
		f.countSessions()
	}
	for _, m := range f.nodes {
		if !up[m] {
			restart(m)
		}
		m.SetLeader(false)
	}
	f.nodes["n2"].SetLeader(true)
	f.advanceAndSample(40*time.Minute, 30*time.Second)
	duplicates := 0
	for i, m := range servers {
		f.wantQueued(spool.AccountQueue(customerLogin(i)), 0)
		if n := f.net.peakConns[fmt.Sprintf("192.0.2.%d:25", i+1)]; n > 1 {
			t.Errorf("customer %d: %d connections at a time", i+1, n)
		}
		got := strings.Fields(m.bodies())
		next := 1
		for _, b := range got {
			if b == fmt.Sprint(next) {
				next++
			} else {
				duplicates++
			}
		}
		if next != sent[i]+1 {
			t.Errorf("customer %d got %v, want 1 to %d", i+1, got, sent[i])
		}
	}
	if duplicates > 3*100*crashes || crashes == 0 && duplicates > 0 {
		t.Errorf("%d messages arrived twice, with %d deaths", duplicates, crashes)
	}
	for name, m := range f.peakSessions {
		if name != "all" && m > 3 {
			t.Errorf("%s had %d sessions at a time", name, m)
		}
	}
}
