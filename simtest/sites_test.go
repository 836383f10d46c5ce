package simtest

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/node/config"
	"bsmtpd/simtest/simnet"
	"bsmtpd/test/tier"
)

// This file tests a cluster with two nodes in each of two data centers, and a fifth node elsewhere as the
// tiebreaker (guarantee F16).

const (
	interSiteLatency = 10 * time.Millisecond  // one-way delay
	siteSyncDelay    = 200 * time.Microsecond // duration of a Raft log sync
	siteOverhead     = 5 * time.Millisecond   // allowance for local round trips, syncs and batching
	siteMessageSize  = 4 << 10
)

// site is a group of nodes, with a local sender that connects only to them.
type site struct {
	w       *World
	nodes   []*Node
	senders *simnet.Machine
}

// splitIntoSites divides the nodes into sites of the given sizes, and sets the link latencies accordingly.
func (w *World) splitIntoSites(sizes ...int) (out []*site) {
	rest := w.cluster.nodes
	for i, size := range sizes {
		addr := netip.AddrFrom4([4]byte{198, 51, 100, byte(20 + i)})
		out = append(out, &site{w: w, nodes: rest[:size], senders: w.Net.AddMachine(addr)})
		rest = rest[size:]
	}
	for _, n := range w.cluster.nodes {
		n.disk.syncDelay.Store(int64(siteSyncDelay))
	}
	near, far := nodeLink, nodeLink
	far.Latency = interSiteLatency
	for _, a := range out {
		for _, b := range out {
			link := far
			if a == b {
				link = near
			}
			for _, n := range b.nodes {
				w.Net.SetLinkBetween(a.senders.Addr(), n.addr, link)
				for _, m := range a.nodes {
					w.Net.SetLinkBetween(m.addr, n.addr, link)
					w.Net.ResetBetween(m.addr, n.addr) // existing connections would keep the old link
				}
			}
		}
	}
	return out
}

// crash cuts the power of all the site's nodes at once.
func (s *site) crash() {
	for _, n := range s.nodes {
		n.cutPower()
	}
	for _, n := range s.nodes {
		n.reap()
	}
}

// sendStats holds the measurements of sendLoad.
type sendStats struct {
	mu              sync.Mutex      // guards latencies and unknownOutcomes
	latencies       []time.Duration // per message, from the end of data to the 250 reply
	unknownOutcomes int             // attempts with an unknown outcome
	elapsed         time.Duration
}

// sendLoad sends perConn messages over each of several parallel connections, retrying each message until it is
// accepted.
func (s *site) sendLoad(connections, perConn int) *sendStats {
	out, start := &sendStats{}, time.Now()
	var wg sync.WaitGroup
	for c := range connections {
		wg.Go(func() {
			var sender *smtpClient
			for range perConn {
				msg := s.w.NewMessage(siteMessageSize, "jansen")
				for tries := 0; !msg.IsAccepted() && tries < 1000; tries++ {
					if sender == nil {
						sender, _ = s.w.dialNode(s.senders, s.nodes[(c+tries)%len(s.nodes)], time.Second)
					} else if sender.send(msg) != nil {
						sender.conn.Close()
						sender = nil
					}
				}
				out.record(msg)
			}
			if sender != nil {
				sender.conn.Close()
			}
		})
	}
	wg.Wait()
	out.elapsed = time.Since(start) - greetingDelay
	return out
}

// greetingDelay is how long the MX listener delays its greeting, to detect clients that send too early.
const greetingDelay = 500 * time.Millisecond

func (s *sendStats) record(msg *Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unknownOutcomes += msg.numUnknownOutcomes()
	for _, c := range msg.Acceptances() {
		s.latencies = append(s.latencies, c.Latency)
	}
}

// String returns the median, 99th percentile and maximum latency, and the message rate.
func (s *sendStats) String() string {
	return fmt.Sprintf("p50 %s, p99 %s, longest %s, %.0f/s", s.percentile(0.5), s.percentile(0.99), s.percentile(1), s.rate())
}

func (s *sendStats) percentile(fraction float64) time.Duration {
	slices.Sort(s.latencies)
	return s.latencies[int(fraction*float64(len(s.latencies)-1))].Round(100 * time.Microsecond)
}

// rate returns the accepted messages per second.
func (s *sendStats) rate() float64 { return float64(len(s.latencies)) / s.elapsed.Seconds() }

// Losing the leader's site loses no mail, and the other site accepts mail again as soon as a leader is elected.
// Even under load, a message waits for one round trip between the sites, or two if the leader is at the other site.
// With -v, the test logs the senders' latency before, during and after the outage. Computation takes no simulated
// time, so the figures reflect only network and disk delays.
func TestASiteIsLost(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	election := config.Default().Node.Cluster.ElectionTimeout
	RunCluster(t, 5, 1, func(c *config.Config) { c.Node.Cluster.ElectionTimeout = election }, func(w *World) {
		w.AddAccountWith("jansen", func(a *wire.Account) { a.Quota = 1 << 30 })
		w.SetOffline("jansen")
		sites := w.splitIntoSites(2, 2, 1)
		first, other := sites[0], sites[1]
		w.makeLeader(first.nodes[0])
		measure := func(when string, s *site, where string) {
			t.Logf("%s, %s, 1 connection:   %s", when, where, s.sendLoad(1, 100))
			busy := s.sendLoad(64, 10)
			t.Logf("%s, %s, 64 connections: %s", when, where, busy)
			roundTrips := time.Duration(2)
			if slices.Contains(s.nodes, w.cluster.leader()) {
				roundTrips = 1
			}
			if limit := roundTrips*2*interSiteLatency + siteOverhead; busy.percentile(0.75) > limit {
				t.Errorf("%s, %s, a quarter of the messages took %s or more; the limit is %s", when, where, busy.percentile(0.75), limit)
			}
		}
		measure("before", first, "at the leader's site")
		measure("before", other, "at the other site")

		var duringOutage *sendStats
		var sender sync.WaitGroup
		sender.Go(func() { duringOutage = other.sendLoad(1, 100) })
		w.Sleep(2 * time.Second)
		first.crash()
		sender.Wait()
		t.Logf("while it is lost, at the other site, 1 connection: %s", duringOutage)
		if longest := slices.Max(duringOutage.latencies); longest > 10*election {
			t.Errorf("mail was taken again after %s; an election begins after %s to %s", longest, election, 2*election)
		}
		if len(duringOutage.latencies) != 100 || duringOutage.unknownOutcomes > 0 {
			t.Errorf("%d of 100 messages were accepted, and %d got 451", len(duringOutage.latencies), duringOutage.unknownOutcomes)
		}
		measure("without the site", other, "at the other site")

		for _, n := range first.nodes {
			n.Start()
		}
		w.cluster.WaitConverged(time.Minute)
		t.Logf("%s leads", w.cluster.leader().name)
		measure("after it came back", first, "at the site that was lost")
		measure("after it came back", other, "at the other site")
		for _, s := range sites {
			s.senders.Fail(false)
		}
	})
}

// The bursts in TestASiteIsLost last a quarter of a second, so their rates include the time to connect. This test
// measures the sustained rate, and logs it with -v. A sender at the follower needs at least 25.4 ms for each
// message, so 64 senders cannot exceed 2,520 messages/s.
func TestSustainedRateAtTheLeadersSite(t *testing.T) {
	tier.Long(t)
	tier.NoRace(t)
	election := config.Default().Node.Cluster.ElectionTimeout
	RunCluster(t, 5, 1, func(c *config.Config) { c.Node.Cluster.ElectionTimeout = election }, func(w *World) {
		w.AddAccountWith("jansen", func(a *wire.Account) { a.Quota = 1 << 30 })
		w.SetOffline("jansen")
		sites := w.splitIntoSites(2, 2, 1)
		w.makeLeader(sites[0].nodes[0])
		sites[0].sendLoad(2, 100)         // the nodes reconnect and measure their new distances
		busy := sites[0].sendLoad(64, 80) // within the per-minute limit for one sender address
		t.Logf("64 connections: %s", busy)
		if busy.rate() < 2400 {
			t.Error("the rate is below 2,400 messages/s")
		}
		for _, s := range sites {
			s.senders.Fail(false)
		}
	})
}

// makeLeader transfers leadership to n, retrying until n is the leader.
func (w *World) makeLeader(n *Node) {
	w.t.Helper()
	w.SleepUntil(time.Minute, n.name+" leads", func() bool {
		leader := w.cluster.leader()
		if leader != nil && leader != n {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			w.Logf("the lead is given to %s: %v", n.name, leader.proc.node.Cluster().TransferLeadership(ctx, n.name))
		}
		return leader == n
	})
}
