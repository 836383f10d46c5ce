package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
)

// fault records an injected fault and the period in which it was active.
type fault struct {
	kind     string
	node     string
	from, to time.Time
}

// faultType is a kind of fault. inject causes the fault and heal ends it. heal need not restart nodes: injectFaults
// and waitHealthy do that.
type faultType struct {
	kind          string
	minNodes      int           // minimum cluster size
	maxDuration   time.Duration // bounds the fault's random duration
	inject        func(fx *fixture, target *node, r *rand.Rand)
	heal          func(fx *fixture, target *node)
	targetsLeader bool // inject the fault into the leader
}

// maxFaultyNodes returns how many nodes may have faults at once: a minority, or the only node.
func (fx *fixture) maxFaultyNodes() int { return max(1, (len(fx.nodes)-1)/2) }

// peersOf returns the IDs of all network endpoints except target. The first is 0, the network of the senders and
// customers.
func (fx *fixture) peersOf(target *node) (out []int) {
	for n := range len(fx.nodes) + 1 {
		if n != target.id {
			out = append(out, n)
		}
	}
	return out
}

// setLinks configures the links between target and peers. in applies to packets to target, and out to packets from
// it.
func (fx *fixture) setLinks(target *node, peers []int, in, out netns.Link) {
	for _, p := range peers {
		fx.net.SetLink(p, target.id, in)
		fx.net.SetLink(target.id, p, out)
	}
}

var cutLink = netns.Link{Cut: true}

const ballastFile = "ballast"

// faultTypes returns all kinds of fault that can be injected.
func faultTypes() []faultType {
	noop := func(*fixture, *node) {}
	heal := func(fx *fixture, target *node) { fx.setLinks(target, fx.peersOf(target), netns.Link{}, netns.Link{}) }
	resume := func(_ *fixture, target *node) { target.Process().Signal(syscall.SIGCONT) }
	setLink := func(in, out netns.Link) func(*fixture, *node, *rand.Rand) {
		return func(fx *fixture, target *node, _ *rand.Rand) { fx.setLinks(target, fx.peersOf(target), in, out) }
	}
	all := []faultType{
		{"kill", 1, 4 * time.Second, func(_ *fixture, target *node, _ *rand.Rand) { target.Kill() }, noop, false},
		{"kill at start", 1, time.Second, func(_ *fixture, target *node, r *rand.Rand) {
			target.Kill()
			target.Launch()
			time.Sleep(time.Duration(r.IntN(400)) * time.Millisecond)
			target.Kill()
		}, noop, false},
		{"stop", 1, 2 * time.Second, func(_ *fixture, target *node, _ *rand.Rand) { target.stop() }, noop, false},
		{"pause", 1, 12 * time.Second, func(_ *fixture, target *node, _ *rand.Rand) { target.Process().Signal(syscall.SIGSTOP) }, resume, false},
		{"cut off", 1, 12 * time.Second, setLink(cutLink, cutLink), heal, false},
		{"deaf", 1, 10 * time.Second, setLink(cutLink, netns.Link{}), heal, false},
		{"mute", 1, 10 * time.Second, setLink(netns.Link{}, cutLink), heal, false},
		{"without the world", 1, 10 * time.Second, func(fx *fixture, target *node, _ *rand.Rand) { fx.setLinks(target, []int{0}, cutLink, cutLink) }, heal, false},
		{"without the others", 3, 12 * time.Second, func(fx *fixture, target *node, _ *rand.Rand) {
			fx.setLinks(target, fx.peersOf(target)[1:], cutLink, cutLink)
		}, heal, false},
		{"without one other", 3, 12 * time.Second, func(fx *fixture, target *node, r *rand.Rand) {
			peers := fx.peersOf(target)[1:]
			fx.setLinks(target, []int{peers[r.IntN(len(peers))]}, cutLink, cutLink)
		}, heal, false},
		{"slow", 1, 8 * time.Second, func(fx *fixture, target *node, r *rand.Rand) {
			l := netns.Link{Delay: time.Duration(5+r.IntN(150)) * time.Millisecond}
			fx.setLinks(target, fx.peersOf(target), l, l)
		}, heal, false},
		{"lossy", 1, 8 * time.Second, func(fx *fixture, target *node, r *rand.Rand) {
			l := netns.Link{Loss: 0.02 + r.Float64()/4}
			fx.setLinks(target, fx.peersOf(target), l, l)
		}, heal, false},
		{"full disk", 1, 6 * time.Second, func(fx *fixture, target *node, r *rand.Rand) {
			if err := netns.FillDisk(target.disk, ballastFile, int64(r.IntN(2<<20))); err != nil {
				fx.t.Error(err)
			}
		}, func(_ *fixture, target *node) { os.Remove(filepath.Join(target.disk, ballastFile)) }, false},
		{"killed on a full disk", 1, 3 * time.Second, func(fx *fixture, target *node, r *rand.Rand) {
			if err := netns.FillDisk(target.disk, ballastFile, int64(r.IntN(8<<20))); err != nil {
				fx.t.Error(err)
			}
			time.Sleep(time.Duration(r.IntN(2000)) * time.Millisecond)
			target.Kill()
			target.Launch()
		}, func(_ *fixture, target *node) { os.Remove(filepath.Join(target.disk, ballastFile)) }, false},
		{"replaced", 3, time.Second, func(fx *fixture, target *node, _ *rand.Rand) { fx.replaceNode(target) }, noop, false},
		{"transfer", 3, time.Second, func(_ *fixture, target *node, _ *rand.Rand) {
			target.withTimeout(func(ctx context.Context) error { // may fail if no other node can take over
				_, err := target.API.Transfer(ctx, "")
				return err
			})
		}, noop, false},
	}
	all = append(all,
		faultType{"all killed", 3, time.Second, func(fx *fixture, _ *node, _ *rand.Rand) { fx.forAllNodes((*node).Kill) }, noop, false},
		faultType{"all stopped", 3, time.Second, func(fx *fixture, _ *node, _ *rand.Rand) { fx.forAllNodes((*node).stop) }, noop, false},
	)
	// Faults on the leader are the most disruptive, so each single-node fault also has a leader variant.
	for _, ft := range slices.Clone(all) {
		if strings.HasPrefix(ft.kind, "all ") {
			continue
		}
		ft.kind, ft.minNodes, ft.targetsLeader = ft.kind+" of the leader", max(3, ft.minNodes), true
		all = append(all, ft)
	}
	return all
}

// enabledFaultTypes returns the fault types that the cluster size and the -faults flag allow.
func enabledFaultTypes(nodes int) []faultType {
	names := strings.Split(*onlyFaults, ",")
	return slices.DeleteFunc(faultTypes(), func(ft faultType) bool {
		return ft.minNodes > nodes || *onlyFaults != "" && !slices.Contains(names, ft.kind)
	})
}

// forAllNodes calls fn on all nodes concurrently, to simulate events such as a power failure.
func (fx *fixture) forAllNodes(fn func(*node)) {
	var wg sync.WaitGroup
	for _, n := range fx.nodes {
		wg.Go(func() { fn(n) })
	}
	wg.Wait()
}

// fixedFaults are the faults of the short run. They do not depend on the seed or on the machine's speed.
var fixedFaults = []string{"kill of the leader", "cut off of the leader", "full disk", "replaced", "all killed"}

// injectFaults injects random faults for the given time or, if it is 0, each of fixedFaults once. Every node must
// recover between faults.
func (fx *fixture) injectFaults(duration time.Duration) {
	fx.t.Helper()
	r, all, deadline := harness.Rand(1), enabledFaultTypes(len(fx.nodes)), time.Now().Add(duration)
	fixed := slices.DeleteFunc(slices.Clone(all), func(ft faultType) bool { return !slices.Contains(fixedFaults, ft.kind) })
	for round := 0; !fx.t.Failed(); round++ {
		kinds := all
		if duration == 0 && round < len(fixed) {
			kinds = fixed[round : round+1]
		} else if !time.Now().Before(deadline) {
			break
		}
		var healFuncs []func()
		var active []fault
		var names []string
		fx.faulty = nil
		var maxDuration time.Duration
		for _, i := range r.Perm(len(fx.nodes))[:1+r.IntN(fx.maxFaultyNodes())] {
			ft, target := kinds[r.IntN(len(kinds))], fx.nodes[i]
			if l := fx.leader(); ft.targetsLeader && l != nil && len(healFuncs) == 0 {
				target = l
			}
			if slices.Contains(fx.faulty, target) {
				continue
			}
			fx.faulty = append(fx.faulty, target)
			active = append(active, fault{kind: ft.kind, node: target.Name(), from: time.Now()})
			ft.inject(fx, target, r)
			maxDuration = max(maxDuration, ft.maxDuration)
			names = append(names, target.Name()+" "+ft.kind)
			healFuncs = append(healFuncs, func() {
				ft.heal(fx, target)
				fx.checkUnexpectedExit(target, ft.kind)
				target.Launch()
			})
			r.Shuffle(len(healFuncs), func(i, j int) { healFuncs[i], healFuncs[j] = healFuncs[j], healFuncs[i] })
		}
		faultDuration := 300*time.Millisecond + time.Duration(r.Int64N(int64(maxDuration)))
		fx.logf("%s for %s", strings.Join(names, ", "), faultDuration.Round(100*time.Millisecond))
		time.Sleep(faultDuration)
		for _, heal := range healFuncs {
			heal()
		}
		fx.waitHealthy(strings.Join(names, ", "))
		fx.recordFaults(active)
		time.Sleep(time.Duration(500+r.IntN(2500)) * time.Millisecond)
	}
}

// recordFaults records the active faults as ending now. It is called after all nodes have recovered, because a
// fault can cause duplicates until then.
func (fx *fixture) recordFaults(active []fault) {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	for _, f := range active {
		f.to = time.Now()
		fx.faults = append(fx.faults, f)
	}
}

// checkUnexpectedExit fails the test if target exited without being stopped or killed. Exiting on a full disk is
// allowed.
func (fx *fixture) checkUnexpectedExit(target *node, kind string) {
	if err := target.Process().UnexpectedExit(); err != nil && !strings.Contains(kind, "full disk") {
		fx.t.Errorf("%s exited unexpectedly (%v) with the fault %q; its log ends with\n%s", target.Name(), err, kind, target.Log().Tail(30))
	}
}

// explainDuplicate returns the kind of fault that explains why delivery c was repeated as next, or "" if there is
// none. The fault must overlap the period from the arrival of c until its result was recorded. A fault on any node
// counts, because any node may have been the leader.
func (fx *fixture) explainDuplicate(c, next harness.Delivery) string {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	from, to := c.At.Add(-time.Second), c.SettleDeadline
	if next.At.Before(c.At) { // c was sent first but read last, so its real arrival time is unknown
		from = c.Conn.OpenedAt
	}
	if next.At.Before(to) {
		to = next.At
	}
	for _, f := range fx.faults {
		if f.from.Before(to) && f.to.After(from) {
			return f.kind
		}
	}
	return ""
}

func (f fault) String() string {
	return fmt.Sprintf("%s %s %s for %s", f.from.Format(time.StampMilli), f.node, f.kind, f.to.Sub(f.from).Round(time.Millisecond))
}
