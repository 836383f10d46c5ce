package simtest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/node/config"
	"bsmtpd/simtest/simnet"
	"bsmtpd/test/tier"
)

// TestWorld runs single-node simulations with random events and faults, and checks the invariants throughout. It
// then clears all faults, after which all queued mail must be delivered.
//
// A failed run prints its seed. Use -seed N to repeat it.
func TestWorld(t *testing.T) {
	for _, s := range worldSeeds(orUnderRace(tier.Seeds[uint64](1, 5, 6), tier.Seeds[uint64](1, 1, 2))) {
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			t.Parallel()
			RunWith(t, s, simulationConfig(s), func(w *World) {
				sim := newSimulation(w)
				checkMirror := sim.setUpMirror()
				sim.run(faultDuration(s, orUnderRace(tier.Pick[time.Duration](2, 6, 6), 2)*time.Hour))
				sim.heal()
				sim.waitForReencryption()
				checkMirror()
				sim.checkStore()
				if w.cluster.Metric("raft_compaction_copied_bytes_total") > 0 {
					w.countFault("mail comes home before the log is cut")
				}
				t.Log(w.Summary())
				t.Log(w.Coverage())
			})
		})
	}
}

// TestClusterWorld is like TestWorld, but with three or five nodes.
func TestClusterWorld(t *testing.T) {
	tier.NoRace(t)
	for _, s := range worldSeeds(tier.Seeds[uint64](1, 5, 2)) {
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			t.Parallel()
			RunCluster(t, clusterSize(s), s, simulationConfig(s), func(w *World) {
				sim := newSimulation(w)
				checkMirror := sim.setUpMirror()
				sim.leaveNodeBehind()
				sim.run(faultDuration(s, tier.Pick(8*time.Minute, 40*time.Minute, 90*time.Minute)))
				sim.heal()
				sim.waitForReencryption()
				checkMirror()
				sim.checkStore()
				for range w.journal.count(snapshotInstalled) {
					w.countFault("a node installs a snapshot")
				}
				for range w.journal.count(fetchingBodies) {
					w.countFault("a node fetches bodies")
				}
				if w.journal.count(fetchingBodies) == 0 && w.Store == nil || w.journal.count(snapshotInstalled) == 0 {
					w.Errorf("no node has fetched bodies and installed a snapshot")
				}
				t.Log(w.Summary())
				t.Log(w.Coverage())
			})
		})
	}
}

// clusterSize returns the number of nodes in the run with this seed.
func clusterSize(seed uint64) int {
	if seed%5 == 0 {
		return 5
	}
	return 3
}

// randomDeliveryConfig returns a function that randomizes the delivery settings. Every third seed keeps the
// defaults.
func randomDeliveryConfig(seed uint64) func(*config.Config) {
	return func(conf *config.Config) {
		if seed%3 == 0 {
			return
		}
		rng := randSource(seed).stream("config")
		d := &conf.Delivery
		d.ConnectionsPerAccount = []int{1, 1, 10}[rng.IntN(3)]
		d.WindowMessages = []int{1, 3, 100}[rng.IntN(3)]
		d.ClaimTTL = []time.Duration{30 * time.Second, 10 * time.Minute}[rng.IntN(2)]
		d.Linger = []time.Duration{0, 200 * time.Millisecond, 20 * time.Second}[rng.IntN(3)]
		d.SessionLimit = []time.Duration{5 * time.Second, time.Hour}[rng.IntN(2)]
		d.ReportInterval = []time.Duration{time.Millisecond, 50 * time.Millisecond, 2 * time.Second}[rng.IntN(3)]
		d.SessionsPerNetwork = []int{2, 20}[rng.IntN(2)]
		conf.SMTPD.BodyBufferSize = 16 << 10
	}
}

// simulationConfig extends randomDeliveryConfig with a short Raft log retention, so that a mirror causes many
// compactions in one run. For some seeds it also enables encryption at rest, and configures an
// object store.
func simulationConfig(seed uint64) func(*config.Config) {
	return func(conf *config.Config) {
		randomDeliveryConfig(seed)(conf)
		cheapPasswords(conf)
		conf.Node.Raft.Retention = 20 * time.Minute
		if isEncrypted(seed) {
			conf.Node.Encryption.KeyFile = keyFile
		}
		if hasObjectStore(seed) {
			useObjectStore(conf)
		}
	}
}

// setUpMirror enables a customer's mirror for every fourth seed. The returned function verifies that the mirror's
// key has survived all faults.
func (sim *simulation) setUpMirror() (checkMirror func()) {
	if sim.w.Seed%4 != 1 {
		return func() {}
	}
	sim.w.setMirror(wire.SetMirror{Keep: "1h", Password: mirrorPassword})
	return func() {
		if m := sim.w.getMirror(); m.State != wire.MirrorOn {
			sim.w.reportViolation(11, "the key of the mirror is lost: %+v", m)
		}
	}
}

// simulation drives a World with a random workload and random faults.
type simulation struct {
	w              *World
	rng            *rand.Rand
	senderMX       *Server // MX host of the external senders
	deferringMX    *Server // only in the runs with forwards
	accounts       []string
	senders        sync.WaitGroup
	timerFuncs     []func() // pending functions of after, parallel to timerDeadlines
	timerDeadlines []time.Time
	held           map[string]bool

	failingDisk *disk // the disk last chosen by failDisk
	healing     bool  // set by heal; no new faults are injected

	hasPartialFault bool
	checkServers    []*Server // see prepareDeliveryCheck
}

const (
	cloudAddress    = "bob@jansen.example" // see addCloudRoute
	connectionLimit = "452 4.4.5 too many messages in this session"
)

func newSimulation(w *World) *simulation {
	sim := &simulation{w: w, rng: w.random.stream("town"), held: map[string]bool{}}
	w.journal.allowError("low disk space")
	w.journal.allowError("this node cannot catch up; retrying") // the leader is unreachable, or the disk is full
	w.journal.allowError("cannot record end of delivery session")
	sim.senderMX = w.AddRemoteMX(senderDomain)
	for _, name := range []string{"jansen", "pietersen", "devries", "bakker", "visser", "mulder"} {
		w.AddAccountWith(name, func(a *wire.Account) {
			if name == "mulder" {
				a.Quota = 20_000
			}
			a.Filtered = name == "pietersen" || name == "bakker" // enables greylisting and recipient callouts
		})
		sim.accounts = append(sim.accounts, name)
	}
	w.addCloudRoute().SetBehavior(Behavior{MaxPerConn: 2, LimitReply: connectionLimit})
	w.checker.monitor.working = cloudAddress
	w.Net.SetLink(w.Server("visser").addr, simnet.Link{Latency: 300 * time.Millisecond, Rate: 4000})
	w.Net.SetLink(w.Server("bakker").addr, simnet.Link{Latency: 80 * time.Millisecond, Rate: 30_000})
	w.Server("devries").SetBehavior(Behavior{PIX: true})
	if w.Store != nil {
		w.Objects("enable")
	}
	return sim
}

func (sim *simulation) randomAccount() string { return sim.accounts[sim.rng.IntN(len(sim.accounts))] }

func (sim *simulation) randomServer() *Server { return sim.w.Server(sim.randomAccount()) }

// randomDuration returns a random duration in [lo, hi).
func (sim *simulation) randomDuration(lo, hi time.Duration) time.Duration {
	return lo + time.Duration(sim.rng.Int64N(int64(hi-lo)))
}

// run generates random events for the duration d.
func (sim *simulation) run(d time.Duration) {
	events := []weightedEvent{
		{40, sim.sendRandomMail}, {20, sim.toggleCustomerLink}, {8, sim.misbehaveServer}, {6, sim.resetServerConns}, {4, sim.blockOneWay}, {8, sim.refuseConns}, {8, sim.repeatLogin},
		{6, sim.crashNode}, {2, sim.restartNode}, {3, sim.fillDisk}, {4, sim.removeMessages}, {4, sim.holdQueue}, {3, sim.retryQueue}, {1, sim.blockSender}, {2, sim.failDNS}, {3, sim.blackholeSenderMX},
		{5, sim.abortSender}, {5, sim.disturbRADIUS}, {1, sim.restartNAS}, {1, sim.failDisk}, {2, sim.skewClock}, {3, sim.slowDisk},
	}
	events = append(events, sim.clusterEvents()...)
	events = append(events, sim.keyEvents()...)
	events = append(events, sim.objectEvents()...)
	sim.runEvents(d, 3*time.Minute, events)
}

// runEvents runs random events at the given average interval, for the duration d.
func (sim *simulation) runEvents(d, interval time.Duration, events []weightedEvent) {
	total := 0
	for _, e := range events {
		total += e.weight
	}
	for end := time.Now().Add(d); time.Now().Before(end); {
		sim.advance(time.Duration(sim.rng.ExpFloat64() * float64(interval)))
		n := sim.rng.IntN(total)
		for _, e := range events {
			if n -= e.weight; n < 0 {
				e.run()
				break
			}
		}
	}
}

// advance sleeps for d. Meanwhile it runs the timer functions that become due and restarts crashed nodes.
func (sim *simulation) advance(d time.Duration) {
	for end := time.Now().Add(d); ; {
		next := end
		for _, at := range sim.timerDeadlines {
			if at.Before(next) {
				next = at
			}
		}
		sim.w.Sleep(time.Until(next))
		for i := 0; i < len(sim.timerDeadlines); {
			if sim.timerDeadlines[i].After(time.Now()) {
				i++
				continue
			}
			fn := sim.timerFuncs[i]
			sim.timerDeadlines, sim.timerFuncs = append(sim.timerDeadlines[:i:i], sim.timerDeadlines[i+1:]...), append(sim.timerFuncs[:i:i], sim.timerFuncs[i+1:]...)
			fn()
		}
		for _, n := range sim.w.cluster.nodes {
			sim.restartCrashed(n)
		}
		if !time.Now().Before(end) {
			return
		}
	}
}

// restartCrashed restarts n after a random delay if it has crashed. It fails the test if n has exited unexpectedly.
func (sim *simulation) restartCrashed(n *Node) {
	switch {
	case len(sim.w.cluster.nodes) > 1:
		sim.restartCrashedLater(n)
	case n.hasCrashed():
		n.reap()
		sim.w.Sleep(sim.randomDuration(0, 5*time.Minute))
		n.Restart()
	case n.proc != nil && n.isDown() && n.proc.disk.writeErr.Load() == nil:
		sim.w.Fatalf("%s has exited unexpectedly: %v", n.name, n.proc.err)
	}
}

func (sim *simulation) randomNode() *Node {
	if len(sim.w.cluster.nodes) == 1 {
		return sim.w.cluster.nodes[0]
	}
	return sim.w.cluster.nodes[sim.rng.IntN(len(sim.w.cluster.nodes))]
}

// after schedules fn to be called by advance after d, typically to end a fault.
func (sim *simulation) after(d time.Duration, fn func()) {
	sim.timerDeadlines, sim.timerFuncs = append(sim.timerDeadlines, time.Now().Add(d)), append(sim.timerFuncs, fn)
}

// endFaults clears the faults of the nodes and the network, and all that have a timer.
func (sim *simulation) endFaults() {
	w := sim.w
	w.Logf("everything is healed")
	sim.healing = true
	deadline := slices.MaxFunc(append([]time.Time{time.Now()}, sim.timerDeadlines...), time.Time.Compare).Add(time.Hour)
	for len(sim.timerDeadlines) > 0 {
		if time.Now().After(deadline) { // a failed request sets another timer
			w.Fatalf("the operator's requests still fail an hour after the last fault has ended")
		}
		fn := sim.timerFuncs[0]
		sim.timerDeadlines, sim.timerFuncs = sim.timerDeadlines[1:], sim.timerFuncs[1:]
		fn()
		sim.advance(0)
	}
	for _, n := range w.cluster.nodes {
		if n.proc != nil {
			sim.clearDiskFault(n)
		}
		if !n.hasCrashed() {
			n.disk.failAtOp.Store(0)
		}
		n.clockSkew.Store(0)
	}
	sim.advance(0)
	if len(w.cluster.nodes) > 1 {
		sim.healCluster()
	}
	w.Net.Heal()
}

// heal clears all faults and verifies that the queues drain.
func (sim *simulation) heal() {
	w := sim.w
	sim.endFaults()
	for _, s := range w.peers.servers {
		s.SetBehavior(Behavior{})
	}
	// Mail for unknown users stays queued unless their server has accepted the domain's last message.
	sim.senders.Wait()
	w.Sleep(time.Minute)
	for _, name := range sim.accounts {
		sim.sendWithRetries([]*Message{w.NewMessage(300, name)}, 10*time.Minute, 10*time.Minute)
	}
	sim.senders.Wait()
	// After many failures, the next attempt for outbound mail may be four hours away.
	w.Retry("out/" + senderDomain)
	w.retryBackedOffMail()
	w.WaitDrained(30 * time.Minute)
	w.checkNoDSNIsStuck()
}
