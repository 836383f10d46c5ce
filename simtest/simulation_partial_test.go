package simtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

// This file has the random faults with which a node half works, and the checks of invariants 19 to 21.

const (
	// partialFaultRecovery corresponds to one minute with the default election timeout.
	partialFaultRecovery = 60 * electionTimeout

	promptAcceptance = 3 * time.Second // for a message of checkMessageSize
	checkMessageSize = 75_000
	checkDomains     = 4

	// secondRetry is the time of the second retry of outbound mail, plus the connection timeouts.
	secondRetry = 17 * time.Minute

	checkSender = "checker" // an account that no random event touches
)

// partialFault is a fault that heartbeats do not show. Its strength ranges from 0 to 1.
type partialFault struct {
	name   string
	inject func(n *Node, strength float64) (repair func())
}

var (
	fullDisk = partialFault{"a full disk", func(n *Node, _ float64) func() { return fillNodeDisk(n) }}

	lossyLink = partialFault{"a lossy link", func(n *Node, s float64) func() { return n.losePackets(0.02 + 0.38*s) }}

	failingConnections = partialFault{"failing connections", func(n *Node, s float64) func() {
		return n.breakConnections(min(1, 0.2+s), 0)
	}}

	wrongResolver = partialFault{"a wrong resolver", func(n *Node, s float64) func() {
		n.SetDNSDenial(DNSDenial{Share: min(1, 0.2+s), Seed: n.w.Seed, NullMX: n.w.Seed%2 == 0})
		return func() { n.SetDNSDenial(DNSDenial{}) }
	}}
)

var partialFaults = []partialFault{
	fullDisk, lossyLink, failingConnections, wrongResolver,
	{"a slow disk", func(n *Node, s float64) func() {
		n.disk.syncDelay.Store(int64(s * float64(failingSync)))
		return func() { n.disk.syncDelay.Store(0) }
	}},
	{"slow connections", func(n *Node, s float64) func() {
		return n.breakConnections(1, time.Second+time.Duration(s*float64(20*time.Second)))
	}},
	{"a dead uplink", func(n *Node, _ float64) func() { return breakUplink(n) }},
	{"a dead resolver", func(n *Node, _ float64) func() { return breakResolver(n) }},
	{"a firewalled cluster port", func(n *Node, _ float64) func() { return breakClusterPort(n) }},
}

// In each run, one node gets a partial fault while mail arrives and customers go offline. Unlike in TestClusterWorld,
// no other fault keeps the invariants from being checked.
func TestPartialFaultWorld(t *testing.T) {
	tier.NoRace(t)
	for _, s := range worldSeeds(tier.Seeds[uint64](0, len64(partialFaults), 3*len64(partialFaults))) {
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			t.Parallel()
			RunCluster(t, clusterSize(s), s, cheapPasswords, func(w *World) {
				sim := newSimulation(w)
				sim.runPartialFault(partialFaults[s%len64(partialFaults)])
				sim.heal()
			})
		})
	}
}

func len64[T any](list []T) uint64 { return uint64(len(list)) }

func (sim *simulation) runPartialFault(fault partialFault) {
	sim.runEvents(2*time.Minute, 15*time.Second, []weightedEvent{{2, sim.sendRandomMail}, {1, sim.toggleCustomerLink}})
	if !sim.injectPartialFault(fault) {
		sim.w.Errorf("the cluster was not healthy before the fault")
	}
}

// degradeNode gives a node a random partial fault.
func (sim *simulation) degradeNode() {
	sim.injectPartialFault(partialFaults[sim.rng.IntN(len(partialFaults))])
}

// injectPartialFault gives a node, usually the leader, a fault of random strength. If the cluster was healthy, and no
// hold-off applies, it checks that the other nodes take over the work (guarantee C28), and returns true.
func (sim *simulation) injectPartialFault(fault partialFault) (isChecked bool) {
	w := sim.w
	faulty := w.cluster.leader()
	if faulty == nil || w.cluster.onHeal != nil || sim.hasPartialFault {
		return false
	}
	if sim.rng.IntN(4) == 0 {
		faulty = sim.randomNode()
	}
	isChecked = sim.isClusterHealthy() && sim.prepareDeliveryCheck()
	strength := sim.rng.Float64()
	w.countFault("a node has %s", fault.name)
	faulty.logEvent("has %s of strength %.2f", fault.name, strength)
	w.checker.monitor.working = "" // no route may work from this node
	repair := fault.inject(faulty, strength)
	sim.hasPartialFault = true
	sim.after(sim.randomDuration(time.Minute, 15*time.Minute), func() {
		repair()
		sim.hasPartialFault = false
	})
	if !isChecked {
		return false
	}
	w.countFault("recovery from a partial fault is checked")
	healthy := slices.DeleteFunc(slices.Clone(w.cluster.nodes), func(n *Node) bool { return n == faulty })
	if sim.checkAcceptance(healthy) {
		sim.checkDelivery(healthy[0])
		sim.checkNotDegraded(healthy)
	}
	return true
}

// isClusterHealthy reports whether no other fault is in effect, and a handover would be allowed.
func (sim *simulation) isClusterHealthy() bool {
	w := sim.w
	isImpaired := func(n *Node) bool {
		if n.isDown() || n.removed || n.learner || n.endPause != nil {
			return true
		}
		hasDiskFault := n.disk.syncDelay.Load() > 0 || n.disk.isNearlyFull() // the node may not have noticed it yet
		return hasDiskFault || n.hasSlowLink() || n.metric(degradedMetric, nil) > 0 || !n.keepsAccepting()
	}
	return w.journal.count(handingOver) == 0 && !w.DNS.isDown() && !slices.ContainsFunc(w.cluster.nodes, isImpaired)
}

// handingOver is the log message of a handover.
const handingOver = "this node is degraded and is transferring leadership"

// hasCrash reports whether a crash that an earlier event has scheduled has occurred, which ends the checks.
func (sim *simulation) hasCrash() bool {
	return slices.ContainsFunc(sim.w.cluster.nodes, (*Node).isDown)
}

// keepsAccepting reports whether the node accepts several messages in a row without delay.
func (n *Node) keepsAccepting() bool {
	for range 3 {
		if !n.acceptsWithin(promptAcceptance, n.w.NewMessage(checkMessageSize, "jansen@"+providerDomain)) {
			return false
		}
	}
	return true
}

// checkAcceptance verifies invariant 19, and reports whether the other checks can follow.
func (sim *simulation) checkAcceptance(healthy []*Node) bool {
	for deadline := time.Now().Add(partialFaultRecovery); !sim.hasCrash(); sim.w.Sleep(partialFaultRecovery / 4) {
		isLast := !time.Now().Before(deadline)
		i := slices.IndexFunc(healthy, func(n *Node) bool { return n.isDown() || !n.keepsAccepting() })
		if i < 0 {
			return true
		}
		if isLast && !sim.hasCrash() {
			sim.w.reportViolation(19, "%s still delays or defers new mail after %s", healthy[i].name, partialFaultRecovery)
			break
		}
	}
	return false
}

// prepareDeliveryCheck adds checkSender and the servers that it sends to, unless they exist. It reports success.
func (sim *simulation) prepareDeliveryCheck() bool {
	if sim.checkServers != nil {
		return true
	}
	for _, n := range sim.w.cluster.nodes {
		if n.disk.failAtOp.Load() != 0 { // a crash would fail the operator's requests
			return false
		}
	}
	sim.w.AddAccount(checkSender)
	sim.w.AllowRelay(checkSender)
	for i := range checkDomains {
		sim.checkServers = append(sim.checkServers, sim.w.AddRemoteMX(fmt.Sprintf("check%d.example", i)))
	}
	return true
}

// checkDelivery verifies invariant 20 with outbound mail, which it submits to a healthy node.
func (sim *simulation) checkDelivery(through *Node) {
	w := sim.w
	pending := map[*Server]*Message{}
	for _, s := range sim.checkServers {
		m := w.NewMessage(smallMessageSize, "anna@"+s.domain)
		m.submitter = checkSender
		if c, err := w.dialNode(w.Server(checkSender).machine, through, dialTimeout); err == nil {
			c.send(m) // a handover can defer it
			c.conn.Close()
		}
		if m.IsAccepted() {
			pending[s] = m
		} else if reply := m.LastReply(); reply != "" && reply[0] == '5' {
			w.reportViolation(20, "message %d was rejected: %s", m.Number, reply)
		}
		w.Sleep(time.Second) // an idle leader makes each first attempt itself
	}
	for deadline := time.Now().Add(secondRetry); len(pending) > 0 && !sim.hasCrash(); w.Sleep(10 * time.Second) {
		for s, m := range pending {
			if slices.Contains(s.MessageNumbers(), m.Number) {
				delete(pending, s)
			} else if time.Now().After(deadline) {
				w.reportViolation(20, "message %d has not reached %s by its second retry", m.Number, s.name)
				return
			}
		}
	}
}

// checkNotDegraded verifies invariant 21.
func (sim *simulation) checkNotDegraded(healthy []*Node) {
	sim.w.Sleep(partialFaultRecovery / 4) // a fault is reported only if it lasts
	if sim.hasCrash() {
		return
	}
	for _, n := range healthy {
		if n.metric(degradedMetric, []string{n.name}) > 0 {
			sim.w.reportViolation(21, "%s is healthy, but is reported as degraded", n.name)
		}
	}
}
