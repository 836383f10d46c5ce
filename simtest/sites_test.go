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
	"bsmtpd/test/tier"
)

// This file is a cluster in two data centres with two nodes each, and a fifth node
// elsewhere that has the casting vote (F16).

const (
	siteWay    = 10 * time.Millisecond  // between two sites, one way
	siteSync   = 200 * time.Microsecond // of the log
	siteLetter = 4 << 10
)

// site is some nodes, with somebody beside them who sends mail to no others.
type site struct {
	w       *World
	nodes   []*Computer
	senders *Machine
}

// sites lets nodes stand in sites; so many in each.
func (w *World) sites(sizes ...int) (out []*site) {
	rest := w.cluster.nodes
	for i, size := range sizes {
		addr := netip.AddrFrom4([4]byte{198, 51, 100, byte(20 + i)})
		out = append(out, &site{w: w, nodes: rest[:size], senders: w.Net.Machine(addr)})
		rest = rest[size:]
	}
	for _, n := range w.cluster.nodes {
		n.disk.slow.Store(int64(siteSync))
	}
	near, far := nodeLine, nodeLine
	far.Latency = siteWay
	for _, a := range out {
		for _, b := range out {
			line := far
			if a == b {
				line = near
			}
			for _, n := range b.nodes {
				w.Net.SetLineBetween(a.senders.addrs[0], n.addr, line)
				for _, m := range a.nodes {
					w.Net.SetLineBetween(m.addr, n.addr, line)
					w.Net.ResetBetween(m.addr, n.addr) // who is connected keeps his old line
				}
			}
		}
	}
	return out
}

// fails lets the power of all its nodes fail.
func (s *site) fails() {
	for _, n := range s.nodes {
		n.die()
	}
	for _, n := range s.nodes {
		n.bury()
	}
}

// sent is what senders have seen.
type sent struct {
	mu    sync.Mutex      // guards waits and again
	waits []time.Duration // of each letter, from its end to the 250
	again int             // tries whose outcome was unknown
	took  time.Duration
}

// post sends letters one after the other over some connections, each until it is taken.
func (s *site) post(connections, each int) *sent {
	out, began := &sent{}, time.Now()
	var all sync.WaitGroup
	for c := range connections {
		all.Go(func() {
			var p *postman
			for range each {
				l := s.w.Write(siteLetter, "jansen")
				for tries := 0; !l.Taken() && tries < 1000; tries++ {
					if p == nil {
						p, _ = s.w.dialFrom(s.senders, s.nodes[(c+tries)%len(s.nodes)], time.Second)
					} else if p.send(l) != nil {
						p.c.Close()
						p = nil
					}
				}
				out.note(l)
			}
			if p != nil {
				p.c.Close()
			}
		})
	}
	all.Wait()
	out.took = time.Since(began) - greeting
	return out
}

// greeting is how long the edge lets a new client wait, to see whether it can.
const greeting = 500 * time.Millisecond

func (o *sent) note(l *Letter) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.again += l.doubts()
	for _, c := range l.Copies() {
		o.waits = append(o.waits, c.Took)
	}
}

// String is p50, p99 and the longest wait, and the rate.
func (o *sent) String() string {
	slices.Sort(o.waits)
	at := func(part float64) time.Duration {
		return o.waits[int(part*float64(len(o.waits)-1))].Round(100 * time.Microsecond)
	}
	return fmt.Sprintf("p50 %s, p99 %s, longest %s, %.0f/s", at(0.5), at(0.99), at(1), float64(len(o.waits))/o.took.Seconds())
}

// The site where the leader stands is lost, and no mail: the other takes it again as soon
// as there is a leader. With -v the test says how long senders wait before, meanwhile and
// afterwards. In simulated time no processor is ever busy, so only lines and disks count.
func TestASiteIsLost(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	election := config.Default().Node.Cluster.ElectionTimeout
	ClusterOf(t, 5, 1, func(c *config.Config) { c.Node.Cluster.ElectionTimeout = election }, func(w *World) {
		w.AccountWith("jansen", func(a *wire.Account) { a.Quota = 1 << 30 })
		w.Offline("jansen")
		sites := w.sites(2, 2, 1)
		first, other := sites[0], sites[1]
		w.lead(first.nodes[0])
		measure := func(when string, s *site, where string) {
			t.Logf("%s, %s, 1 connection:   %s", when, where, s.post(1, 100))
			t.Logf("%s, %s, 64 connections: %s", when, where, s.post(64, 10))
		}
		measure("before", first, "at the leader's site")
		measure("before", other, "at the other site")

		var meanwhile *sent
		var sender sync.WaitGroup
		sender.Go(func() { meanwhile = other.post(1, 100) })
		w.Sleep(2 * time.Second)
		first.fails()
		sender.Wait()
		t.Logf("while it is lost, at the other site, 1 connection: %s", meanwhile)
		if longest := slices.Max(meanwhile.waits); longest > 10*election {
			t.Errorf("mail was taken again after %s; an election begins after %s to %s", longest, election, 2*election)
		}
		if len(meanwhile.waits) != 100 || meanwhile.again > 0 {
			t.Errorf("of 100 letters %d were taken, and %d were answered 451", len(meanwhile.waits), meanwhile.again)
		}
		measure("without the site", other, "at the other site")

		for _, n := range first.nodes {
			n.Start()
		}
		w.cluster.Agree(time.Minute)
		t.Logf("%s leads", w.cluster.leader().name)
		measure("after it came back", first, "at the site that was lost")
		measure("after it came back", other, "at the other site")
		for _, s := range sites {
			s.senders.Fail(false)
		}
	})
}

// lead gives the lead to a node.
func (w *World) lead(n *Computer) {
	w.t.Helper()
	w.SleepUntil(time.Minute, n.name+" leads", func() bool {
		leader := w.cluster.leader()
		if leader != nil && leader != n {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			w.Note("the lead is given to %s: %v", n.name, leader.life.node.Cluster().TransferLeadership(ctx, n.name))
		}
		return leader == n
	})
}
