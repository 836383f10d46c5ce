package simtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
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
		d.ConnectionsPerAccount = []int{1, 1, 16}[rng.IntN(3)]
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

// sendRandomMail creates a few random messages and sends them in the background, retrying after temporary failures.
func (sim *simulation) sendRandomMail() {
	var messages []*Message
	for range 1 + sim.rng.IntN(6) {
		var to []string
		for range 1 + sim.rng.IntN(2) {
			switch name := sim.randomAccount(); sim.rng.IntN(12) {
			case 0:
				to = append(to, "nobody@"+name+".example")
			case 1:
				to = append(to, name+"@"+providerDomain)
			case 2:
				to = append(to, cloudAddress)
			case 3, 4, 5:
				to = append(to, "info@"+name+".example")
			default:
				to = append(to, name)
			}
		}
		size := 300 + sim.rng.IntN(3000)
		if sim.rng.IntN(40) == 0 {
			size = 300_000
		}
		messages = append(messages, sim.w.NewMessage(size, unique(to)...))
	}
	sim.sendWithRetries(messages, sim.randomDuration(time.Minute, 10*time.Minute), sim.randomDuration(5*time.Minute, 30*time.Minute), sim.randomDuration(10*time.Minute, time.Hour))
}

// sendWithRetries sends messages in the background. It makes at most one attempt per element of delays, and waits
// for that delay before it retries the deferred messages.
func (sim *simulation) sendWithRetries(messages []*Message, delays ...time.Duration) {
	sim.senders.Add(1)
	sim.w.Go(func() {
		defer sim.senders.Done()
		for _, wait := range delays {
			sim.w.Send(messages...)
			var deferred []*Message
			for _, msg := range messages {
				if !msg.IsAccepted() && !strings.HasPrefix(msg.LastReply(), "5") {
					deferred = append(deferred, msg)
				}
			}
			if messages = deferred; len(messages) == 0 || !sim.w.SleepUnlessDone(wait) {
				return
			}
		}
	})
}

func unique(in []string) (out []string) {
	seen := map[string]bool{}
	for _, s := range in {
		if !seen[s] {
			seen[s] = true
			out = append(out, s)
		}
	}
	return out
}

// toggleCustomerLink takes a random customer offline or online, and usually reports that by RADIUS.
func (sim *simulation) toggleCustomerLink() {
	name := sim.randomAccount()
	if sim.w.isOffline(name) {
		sim.w.SetOnline(name)
		if sim.rng.IntN(5) > 0 {
			sim.w.nas.TryLogin(name, sim.w.Server(name).addr)
		}
		return
	}
	sim.w.countFault("a customer's line goes down")
	sim.w.SetOffline(name)
	if sim.rng.IntN(2) == 0 {
		sim.w.nas.tryLogout(name)
	}
}

func (sim *simulation) repeatLogin() {
	name := sim.randomAccount()
	sim.w.nas.TryLogin(name, sim.w.Server(name).addr)
}

// misbehaveServer temporarily gives a random customer's server an unusual or faulty Behavior.
func (sim *simulation) misbehaveServer() {
	stages := []string{stageConnect, stageGreeting, stageHello, stageMail, stageRcpt, stageData, stageBody, stageEndOfData, stageStored, stageQuit}
	stage := stages[sim.rng.IntN(len(stages))]
	probability := 0.05 + sim.rng.Float64()/2
	behavior := []Behavior{
		{HELOOnly: true}, {NoPipelining: true}, {PIX: true}, {MaxPerConn: 1 + sim.rng.IntN(4)}, {Greylist: 5 * time.Minute}, {Delay: 500 * time.Millisecond},
		{DropAt: stage, Probability: probability}, {DropAt: stage, Probability: probability}, {HangAt: stage, Probability: probability},
		{Replies: map[string]string{stage: "451 4.3.0 not now"}, Probability: probability},
		{Replies: map[string]string{stage: "nonsense"}, Probability: probability},
		{Replies: map[string]string{stage: "421 4.3.2 going down"}, Probability: probability},
		{Replies: map[string]string{stageRcpt: "552 5.2.2 full"}, Probability: probability},
		{NoUsers: true}, {MaxPerConn: 1, LimitReply: connectionLimit}, {MaxPerMinute: 2},
	}[sim.rng.IntN(16)]
	s := sim.randomServer()
	sim.w.Logf("server %s behaves: %+v", s.name, behavior)
	s.SetBehavior(behavior)
	sim.after(sim.randomDuration(time.Minute, 2*time.Hour), func() { s.SetBehavior(Behavior{}) })
}

func (sim *simulation) resetServerConns() {
	s := sim.randomServer()
	sim.w.Logf("connections of %s are reset", s.name)
	sim.w.countFault("connections are reset")
	sim.w.Net.Reset(s.addr)
}

func (sim *simulation) blockOneWay() {
	from, to := sim.randomNode().addr, sim.randomServer().addr
	if sim.rng.IntN(2) == 0 {
		from, to = to, from
	}
	sim.w.Logf("nothing passes from %s to %s", from, to)
	sim.w.countFault("nothing passes in one direction")
	sim.w.Net.SetBlocked(from, to, true)
	sim.after(sim.randomDuration(time.Second, 40*time.Minute), func() { sim.w.Net.SetBlocked(from, to, false) })
}

func (sim *simulation) refuseConns() {
	name := sim.randomAccount()
	sim.w.countFault("a server refuses connections")
	sim.w.SetRefusing(name, true)
	sim.after(sim.randomDuration(time.Minute, 3*time.Hour), func() { sim.w.SetRefusing(name, false) })
}

func (sim *simulation) blackholeSenderMX() {
	sim.w.countFault("the senders' server is not to be reached")
	sim.w.Net.SetBlackhole(sim.senderMX.addr, true)
	sim.after(sim.randomDuration(time.Minute, 5*time.Hour), func() { sim.w.Net.SetBlackhole(sim.senderMX.addr, false) })
}

func (sim *simulation) failDNS() {
	sim.w.countFault("DNS is down")
	sim.w.DNS.SetDown(true)
	sim.after(sim.randomDuration(time.Minute, time.Hour), func() { sim.w.DNS.SetDown(false) })
}

// crashNode schedules a power failure of a random node within its next few disk operations. advance restarts the
// node.
func (sim *simulation) crashNode() {
	n := sim.randomNode()
	if n.proc == nil || n.proc.disk.writeErr.Load() == nil { // only one disk fault at a time
		n.CrashAfter(1 + sim.rng.IntN(60))
	}
}

func (sim *simulation) restartNode() {
	n := sim.randomNode()
	if n.isDown() {
		return
	}
	if sim.clearDiskFault(n); n.isDown() {
		return // advance restarts it
	}
	sim.w.countFault("the node is stopped and started")
	n.Stop()
	if len(sim.w.cluster.nodes) > 1 {
		sim.startLater(n, 3*time.Minute)
		return
	}
	sim.w.Sleep(sim.randomDuration(0, 3*time.Minute))
	n.Start()
}

func (sim *simulation) fillDisk() {
	low := sim.w.Config.Node.LowSpace
	free := uint64(low.SoftBytes)
	if sim.rng.IntN(3) == 0 {
		free = uint64(low.HardBytes)
	}
	n := sim.randomNode()
	sim.w.countFault("the disk is full")
	n.SetDiskFree(free - 1)
	sim.w.checker.monitor.disabled = true
	sim.after(sim.randomDuration(time.Minute, 20*time.Minute), func() {
		n.SetDiskFree(diskBytes / 2)
		sim.w.checker.monitor.disabled = false
	})
}

// removeMessages removes up to five random messages from the queues.
func (sim *simulation) removeMessages() {
	if sim.w.cluster.isDown() {
		return
	}
	var ids []mail.ID
	for m := range sim.w.cluster.messages() {
		if sim.rng.IntN(4) == 0 && !m.From.IsNull() && len(ids) < 5 {
			ids = append(ids, m.ID)
		}
	}
	if len(ids) > 0 {
		if err := sim.w.TryRemove(ids...); err != nil {
			sim.w.Logf("not removed: %v", err)
		}
	}
}

func (sim *simulation) holdQueue() {
	name := sim.randomAccount()
	if sim.held[name] {
		return
	}
	err := sim.w.cluster.callAPI(func(ctx context.Context, a *client.Client) error {
		return a.HoldQueue(ctx, "account/"+name, wire.QueueHold{Reason: "by chance"})
	})
	sim.w.Logf("hold %s: %v", name, err)
	sim.held[name] = true
	sim.after(sim.randomDuration(time.Minute, 2*time.Hour), func() { sim.releaseQueue(name) })
}

// releaseQueue releases a queue. It retries until it succeeds, because the hold does not expire.
func (sim *simulation) releaseQueue(name string) {
	err := sim.w.cluster.callAPI(func(ctx context.Context, a *client.Client) error { return a.ReleaseQueue(ctx, "account/"+name) })
	sim.w.Logf("release %s: %v", name, err)
	if err != nil && mail.KindOf(err) != mail.NotFound {
		sim.after(time.Minute, func() { sim.releaseQueue(name) })
		return
	}
	delete(sim.held, name)
}

func (sim *simulation) retryQueue() {
	name := sim.randomAccount()
	err := sim.w.cluster.callAPI(func(ctx context.Context, a *client.Client) error {
		_, err := a.RetryQueue(ctx, "account/"+name)
		return err
	})
	sim.w.Logf("retry %s: %v", name, err)
}

// blockSender adds an expiring blocklist entry for an address that never sends mail.
func (sim *simulation) blockSender() {
	e := wire.ListEntry{Whom: "spammer@nowhere.example", Account: mail.Login(sim.randomAccount()), Reason: "by chance", Until: time.Now().Add(sim.randomDuration(time.Minute, 2*time.Hour))}
	err := sim.w.cluster.callAPI(func(ctx context.Context, a *client.Client) error {
		_, err := a.PutEntry(ctx, wire.ListPut{ListEntry: e})
		return err
	})
	sim.w.Logf("block %s for %s: %v", e.Whom, e.Account, err)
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
