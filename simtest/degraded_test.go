package simtest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/consensus/health"
	"bsmtpd/node/config"
	"bsmtpd/test/tier"
)

// failingSync is the duration of a sync on a disk that is slow, but does not count as stalled.
const failingSync = 2 * time.Second

const degradedMetric = "cluster_node_degraded"

func defaultElectionTimeout(c *config.Config) {
	c.Node.Cluster.ElectionTimeout = config.Default().Node.Cluster.ElectionTimeout
}

func retrySoon(c *config.Config) { c.Spool.Retry = 3 * time.Minute }

func breakUplink(n *Node) (repair func()) {
	block := func(on bool) {
		for _, s := range n.w.peers.servers {
			n.w.Net.SetBlocked(n.addr, s.addr, on)
		}
	}
	block(true)
	return func() { block(false) }
}

func breakResolver(n *Node) (repair func()) {
	n.resolverDown.Store(true)
	return func() { n.resolverDown.Store(false) }
}

func breakClusterPort(n *Node) (repair func()) {
	n.w.cluster.Firewall(n)
	return n.w.cluster.HealPartition
}

func breakDisk(n *Node) (repair func()) {
	n.disk.syncDelay.Store(int64(failingSync))
	return func() { n.disk.syncDelay.Store(0) }
}

func fillNodeDisk(n *Node) (repair func()) {
	n.w.journal.allowError("low disk space")
	n.SetDiskFree(uint64(n.w.Config.Node.LowSpace.HardBytes) - 1)
	n.w.checker.monitor.disabled = true
	return func() {
		n.SetDiskFree(diskBytes / 2)
		n.w.checker.monitor.disabled = false
	}
}

func breakLink(n *Node) (repair func()) { return n.losePackets(0.2) }

// While a majority is healthy, acceptance recovers within a minute, and mail for a reachable server leaves by its
// second retry. Every node reports the fault until it is repaired.
func TestADegradedLeaderDoesNotStopAHealthyMajority(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	for _, c := range []struct {
		name      string
		nodes     int
		inject    func(*Node) (repair func())
		kind      health.Kind
		configure func(*config.Config)
	}{
		{"uplink", 3, breakUplink, health.Delivery, retrySoon},
		{"resolver", 3, breakResolver, health.Delivery, retrySoon},
		{"firewall", 3, breakClusterPort, health.Unreachable, defaultElectionTimeout},
		{"full disk", 3, fillNodeDisk, health.Paused, retrySoon},
		{"lossy link", 3, breakLink, health.SlowLink, nil},
		{"disk", tier.Pick(3, 3, 5), breakDisk, health.SlowDisk, defaultElectionTimeout},
	} {
		t.Run(c.name, func(t *testing.T) {
			RunCluster(t, c.nodes, 1, c.configure, func(w *World) {
				var accounts []string
				for i := range 4 * c.nodes { // each node gets several
					name := fmt.Sprint("customer", i)
					server := w.AddAccountWith(name, func(a *wire.Account) { a.Route = "mail." + name + ".example" })
					w.DNS.SetAddrs("mail."+name+".example", server.addr)
					accounts = append(accounts, name)
				}
				mailbox := accounts[0] + "@" + providerDomain
				degraded := w.cluster.leader()
				healthy := slices.DeleteFunc(slices.Clone(w.cluster.nodes), func(n *Node) bool { return n == degraded })
				repair := c.inject(degraded)
				start := time.Now()
				for _, n := range healthy {
					w.pollUntil(time.Second, time.Minute, n.name+" accepts mail", func() bool { return n.acceptsPromptly(mailbox) })
				}
				t.Logf("acceptance has recovered after %s", time.Since(start))
				if time.Since(start) > time.Minute {
					w.Errorf("that is more than a minute")
				}

				if c.kind == health.Paused || c.kind == health.SlowLink { // the followers accept some mail meanwhile
					w.pollUntil(time.Second, partialFaultRecovery, "another node leads", func() bool { return slices.Contains(healthy, w.cluster.leader()) })
				}
				term := healthy[0].status().Term
				if !healthy[0].acceptsPromptly(accounts...) {
					w.Fatalf("acceptance has failed again")
				}
				w.wantDeliveryBySecondRetry(accounts)
				t.Logf("all mail has left after %s", time.Since(start))
				w.awaitFaultReport(degraded, c.kind, 1)
				w.Sleep(15 * time.Second) // the report must outlast the traffic
				for _, n := range w.cluster.nodes {
					n.wantFaultInStatus(degraded)
				}
				if now := healthy[0].status().Term; now != term {
					w.Errorf("further elections have raised the term from %d to %d", term, now)
				}

				if c.kind == health.SlowDisk {
					w.wantSlowNodeAvoided(degraded)
				}

				repair()
				w.awaitFaultReport(degraded, c.kind, 0)
				w.pollUntil(time.Second, time.Minute, "the repaired node accepts mail", func() bool { return degraded.acceptsPromptly(mailbox) })
			})
		})
	}
}

// wantSlowNodeAvoided checks that a slow follower is not ready, and does not take over when the leader restarts.
func (w *World) wantSlowNodeAvoided(slow *Node) {
	if len(slow.proc.node.NotReady()) == 0 {
		w.Errorf("the slow node is ready")
	}
	slow.disk.syncDelay.Store(int64(300 * time.Millisecond)) // still slow, but fast enough to win an election
	w.Sleep(10 * time.Second)
	leader := w.cluster.leader()
	leader.Stop()
	leader.Start()
	if w.cluster.leader() == slow {
		w.Errorf("the slow node leads again")
	}
}

// acceptsPromptly sends the node a message, and reports whether it was accepted without waiting for a slow disk.
func (n *Node) acceptsPromptly(to ...string) bool {
	return n.acceptsWithin(failingSync, n.w.NewMessage(smallMessageSize, to...))
}

// acceptsWithin sends m to the node, and reports whether it was accepted within the given time after its end.
func (n *Node) acceptsWithin(limit time.Duration, m *Message) bool {
	c, err := n.w.dialNode(n.w.senders, n, dialTimeout)
	if err != nil {
		return false
	}
	defer c.conn.Close()
	return c.send(m) == nil && m.IsAccepted() && m.Acceptances()[0].Latency < limit
}

func (w *World) wantDeliveryBySecondRetry(accounts []string) {
	w.t.Helper()
	for _, name := range accounts {
		w.pollUntil(time.Second, 10*time.Minute, name+" has its mail", func() bool { return len(w.Server(name).Deliveries()) > 0 })
		failed := slices.DeleteFunc(w.journal.allAttempts(), func(a attempt) bool { return a.queue != "account/"+name || a.sent > 0 })
		if len(failed) > 2 {
			w.Errorf("%d attempts for %s have failed", len(failed), name)
		}
	}
}

// awaitFaultReport waits until the metric of a fault has the given value on every node, and there is no other fault.
func (w *World) awaitFaultReport(degraded *Node, kind health.Kind, want float64) {
	w.t.Helper()
	const name = degradedMetric
	for _, n := range w.cluster.nodes {
		w.pollUntil(5*time.Second, 10*time.Minute, fmt.Sprintf("%s is %v on %s", name, want, n.name), func() bool {
			return n.metric(name, []string{degraded.name, string(kind)}) == want && n.metric(name, nil) == want
		})
	}
}

// wantFaultInStatus checks that the node's status and dashboard name the degraded node.
func (n *Node) wantFaultInStatus(degraded *Node) {
	want := degraded.name + " is degraded"
	n.w.must("read the status of "+n.name, n.callAPI(func(ctx context.Context, c *client.Client) error {
		status, err := c.Status(ctx)
		if err != nil {
			return err
		}
		if !strings.Contains(strings.Join(status.Warnings, "\n"), want) {
			n.w.Errorf("the warnings of %s are %q", n.name, status.Warnings)
		}
		overview, err := c.Overview(ctx)
		if overview.Leader == "" {
			n.w.Errorf("the dashboard of %s shows no leader", n.name)
		}
		findings := slices.DeleteFunc(overview.Checks, func(f wire.Finding) bool { return f.Topic != wire.TopicDegraded })
		if len(findings) != 1 || findings[0].Found != want {
			n.w.Errorf("the dashboard of %s shows %+v", n.name, findings)
		}
		return err
	}))
}

// Slow disks on all nodes cause no election. A fault that follows the leadership, as overload does, causes one, and
// no other during the hold-off. TestHandoversAreRateLimited covers the later ones.
func TestSlowDisksCauseNoSeriesOfElections(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, defaultElectionTimeout, func(w *World) {
		w.AddAccount("jansen")
		countElections := func(isSlow func(*Node) bool) uint64 {
			term := w.cluster.leader().status().Term
			for start := time.Now(); time.Since(start) < time.Minute; w.Sleep(time.Second) {
				for _, n := range w.cluster.nodes {
					if repair := breakDisk(n); !isSlow(n) {
						repair()
					}
				}
				w.TrySendMail(1, "jansen@"+providerDomain)
			}
			return w.cluster.leader().status().Term - term
		}
		if got := countElections(func(*Node) bool { return true }); got != 0 {
			w.Errorf("three slow disks caused %d elections", got)
		}
		if got := countElections(func(n *Node) bool { return n == w.cluster.leader() }); got != 1 {
			w.Errorf("slow leaders caused %d elections, want 1", got)
		}
		for _, n := range w.cluster.nodes {
			n.disk.syncDelay.Store(0)
		}
	})
}

// With two voters, no other node can take over. The follower notices the fault without any mail.
func TestAFollowerThatCannotReachItsLeaderIsNotReady(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 2, 1, defaultElectionTimeout, func(w *World) {
		w.AddAccount("jansen")
		leader, follower := w.cluster.nodes[0], w.cluster.nodes[1]
		w.cluster.Firewall(leader)
		w.Sleep(12 * time.Second)
		if len(follower.proc.node.NotReady()) == 0 {
			w.Errorf("the follower is ready")
		}
		start := time.Now()
		if follower.acceptsPromptly("jansen") || time.Since(start) > time.Second {
			w.Errorf("the follower did not defer a message at once")
		}
		if !leader.acceptsPromptly("jansen") {
			w.Errorf("the leader accepts no mail")
		}
		w.awaitFaultReport(follower, health.CutOff, 1)
		w.cluster.HealPartition()
		w.pollUntil(time.Second, 10*time.Second, "the follower accepts mail", func() bool { return follower.acceptsPromptly("jansen") })
	})
}
