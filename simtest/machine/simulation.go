package machine

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

var (
	logins = []mail.Login{"anna", "bert", "carla", "nobody"}
	queues = []spool.QueueName{"account/anna", "account/bert", "account/carla", "mailbox/anna", "out/x.example", "out/y.example", "account/nobody"}

	quarantines = []spool.QueueName{"quarantine/anna", "quarantine/bert", "quarantine/nobody"}
)

// epoch is the start time of every run.
var epoch = mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))

// claimTTL is how long a simulated session's claim lasts without renewal.
const claimTTL = 10 * time.Minute

// simulation is one run: the log, two replicas, the model, the delivery simulator and the command generators.
type simulation struct {
	*environment

	log         [][]byte // a nil element is an internal Raft entry
	durableLen  int      // entries of log that survive a crash; all of them unless ackEarly is planted
	commands    [][]proposal
	replyHashes []uint64 // hash of each entry's replies
	protocol    int      // the active protocol version after the last entry
	recent      []proposal

	node, follower *replica
	model          *model
	bugs           *plantedBugs

	acknowledged  []copyKey
	restoreWeight int // of stepRestore; 0 in most runs, which leaves their steps to the rarer commands
	forwardWeight int // of stepForward; likewise
	inboxWeight   int // of stepInbox; likewise
	outageWeight  int // of stepOutage; likewise
	rescanWeight  int // of stepRescan; likewise

	objectWeight int // of objectGenerator.step; 0 in most runs

	unfinalizedEntries int                      // how many entries at the start of the log have oldProtocol
	oldProtocol        int                      // the previous release's protocol version, or sharedScheduleProtocol
	denied             map[spool.QueueName]bool // a hold, suspension or lease has denied the queue's last claim

	objectGen  *objectGenerator
	delivery   *deliverySimulator
	relayGen   *relayGenerator
	spoolGen   *spoolGenerator
	mailboxGen *mailboxGenerator
	accountGen *accountGenerator
	noticeGen  *noticeGenerator
	port25Gen  *port25Generator
	filterGen  *filterGenerator
	ruleGen    *ruleGenerator
	memberGen  *membershipGenerator
}

// environment is what all parts of a run share: the random number generator, the clock and the statistics.
type environment struct {
	rng            *rand.Rand
	clock          mail.Time // the node's clock; never goes backward or lags behind cluster time
	skew           mail.Time // offset of the next entry's time from clock
	faultsDisabled bool      // no more faults are injected
	seq            int       // counter that distinguishes generated messages and sessions
	hasOldMember   bool      // a node at an older protocol version is a member
	stats          stats
}

// stats counts the log entries, commands and faults of a run.
type stats struct {
	entries int
	kinds   map[uint64]int // commands applied, by kind
	refused map[uint64]int // commands that returned an error, by kind
	faults  map[string]int
}

func newSimulation(seed uint64, bugs *plantedBugs) *simulation {
	env := &environment{rng: rand.New(rand.NewPCG(seed, 7)), clock: epoch,
		stats: stats{kinds: map[uint64]int{}, refused: map[uint64]int{}, faults: map[string]int{}}}
	m := newModel()
	sim := &simulation{environment: env, model: m, bugs: bugs, denied: map[spool.QueueName]bool{}}
	if seed%4 == 3 {
		sim.unfinalizedEntries = 120
	}
	sim.oldProtocol = machine.PreviousProtocol
	if seed%8 == 3 {
		sim.oldProtocol = sharedScheduleProtocol
	}
	if seed%8 == 5 {
		sim.restoreWeight = 10
	}
	if seed%8 == 4 {
		sim.inboxWeight = 60
	}
	if seed%8 == 1 {
		sim.outageWeight = 30
	}
	if seed%5 == 1 {
		sim.rescanWeight = 20
	}
	if seed%5 == 2 {
		sim.forwardWeight = 80
	}
	if seed%4 == 2 {
		sim.objectWeight = 25
	}
	newStore := func(usePebble bool) store {
		if usePebble {
			return newPebbleStore()
		}
		return newMemStore()
	}
	// Some runs use pebble, as a real node does.
	sim.node = newReplica("node", newStore(seed%32 == 0), bugs)
	sim.follower = newReplica("twin", newStore(seed%32 == 16), bugs)
	sim.delivery = newDeliverySimulator(env, m.spool, sim.node, sim.bugs, sim.submit)
	sim.relayGen = &relayGenerator{environment: env, base: m.baseModel, spool: m.spool, dkim: m.dkim, forwards: m.forwards,
		clients: m.clients, node: sim.node}
	sim.spoolGen = &spoolGenerator{environment: env, base: m.baseModel, spool: m.spool, node: sim.node,
		relayGen: sim.relayGen}
	sim.mailboxGen = &mailboxGenerator{environment: env, folders: m.folders, spool: m.spool, spoolGen: sim.spoolGen}
	sim.accountGen = &accountGenerator{environment: env, base: m.baseModel, webhooks: m.webhooks, users: m.users}
	sim.noticeGen = &noticeGenerator{environment: env, base: m.baseModel, spool: m.spool, notices: m.notices,
		announcements: m.announcements, dnsWatch: m.dnsWatch}
	sim.port25Gen = &port25Generator{environment: env, node: sim.node, usesNewer: seed%3 == 1}
	sim.filterGen = &filterGenerator{environment: env, base: m.baseModel, policies: m.policies, node: sim.node}
	sim.ruleGen = &ruleGenerator{environment: env, rules: m.rules, spool: m.spool, mirrors: m.mirrors,
		spoolGen: sim.spoolGen}
	sim.memberGen = &membershipGenerator{environment: env, model: m.membership}
	sim.objectGen = &objectGenerator{environment: env, model: m.objects, node: sim.node, submit: sim.submit}
	sim.delivery.resetPlan()
	sim.hasOldMember = sim.rng.IntN(4) == 0
	return sim
}

func (sim *simulation) close() {
	sim.node.close()
	sim.follower.close()
}

func (e *environment) shouldFail(oneIn int) bool { return !e.faultsDisabled && e.rng.IntN(oneIn) == 0 }

// countFault counts an injected fault or other notable event in the statistics.
func (e *environment) countFault(name string) { e.stats.faults[name]++ }

// submit appends commands to the log as one entry, applies it and returns the replies. It returns false if a
// simulated power failure prevented the replies.
func (sim *simulation) submit(commands ...proposal) ([]machine.Reply, bool) {
	at := sim.clock + sim.skew + mail.Time(sim.rng.IntN(4_000_000)-2_000_000) // node clocks differ slightly
	sim.skew = 0
	for i := range commands {
		commands[i].payload = sim.adaptToVersion(commands[i].payload)
	}
	for _, q := range queues {
		sim.model.spool.grace.readAttempts(sim.node.spool(), q)
	}
	e := encodeEntry(at, commands...)
	if len(sim.log) < sim.unfinalizedEntries {
		e[0] = byte(sim.oldProtocol)
	}
	if sim.shouldFail(300) {
		sim.countFault("power fails before an entry is on disk")
		sim.crash()
		return nil, false
	}
	if sim.rng.IntN(20) == 0 {
		sim.appendEntry(nil, nil)
		sim.node.skip(uint64(len(sim.log)))
		sim.applyToModel(uint64(len(sim.log)), nil)
	}
	sim.appendEntry(e, commands)
	if sim.shouldFail(300) {
		sim.countFault("power fails before an entry is applied")
		sim.crash()
		return nil, false
	}
	index := uint64(len(sim.log))
	replies, effects := sim.node.apply(index, e)
	sim.applyToModel(index, replies)
	if sim.shouldFail(300) {
		sim.countFault("power fails before an entry is answered")
		sim.crash()
		return nil, false
	}
	sim.acknowledge(commands, replies)
	if sim.shouldFail(15) {
		sim.countFault("hints are lost")
	} else {
		sim.delivery.effects = append(sim.delivery.effects, effects...)
	}
	sim.recent = append(sim.recent[max(0, len(sim.recent)-50):], commands...)
	return replies, true
}

func (sim *simulation) appendEntry(e []byte, commands []proposal) {
	sim.log, sim.commands = append(sim.log, e), append(sim.commands, commands)
	if sim.bugs == nil || !sim.bugs.ackEarly || sim.rng.IntN(2) == 0 {
		sim.durableLen = len(sim.log)
	}
}

// acknowledge records the copies whose acceptance has been confirmed to their senders.
func (sim *simulation) acknowledge(commands []proposal, replies []machine.Reply) {
	for i, r := range replies {
		payload := commands[i].modeled().payload
		c, ok := payload.(spool.Enqueue)
		if a, isFiltered := payload.(machine.EnqueueFiltered); isFiltered {
			c, ok = a.Message.Enqueue, true
		}
		if a, isRelayed := payload.(machine.EnqueueRelayed); isRelayed {
			c, ok = a.Message.Enqueue, true
		}
		if a, isPickup := payload.(machine.EnqueuePickup); isPickup {
			c, ok = a.Relayed.Message.Enqueue, true
		}
		out, isResult := r.Value.(spool.EnqueueResult)
		if !ok || !isResult || out.ID == 0 {
			continue
		}
		for j, target := range c.Targets {
			for _, to := range target.To {
				if out.Targets[j].Refusal == spool.Accepted {
					sim.acknowledged = append(sim.acknowledged, copyKey{out.ID, target.Queue, to.Address})
				}
			}
		}
	}
}

// applyToModel passes an applied entry and its replies to the model. For an entry that is replayed after a crash,
// it only checks that the replies are unchanged.
func (sim *simulation) applyToModel(index uint64, replies []machine.Reply) {
	commands, e := sim.commands[index-1], sim.log[index-1]
	if len(replies) != len(commands) {
		fail(7, "entry %d has %d commands and %d replies", index, len(commands), len(replies))
	}
	h := fnv.New64a()
	fmt.Fprintf(h, "%+v", replies)
	if int(index) <= len(sim.replyHashes) {
		if sim.replyHashes[index-1] != h.Sum64() {
			fail(7, "entry %d was answered otherwise when it was brought again: %+v", index, replies)
		}
		return
	}
	sim.replyHashes = append(sim.replyHashes, h.Sum64())
	sim.stats.entries++
	if e != nil {
		sim.model.now = max(sim.model.now, entryTime(e))
		sim.clock = max(sim.clock, sim.model.now)
		sim.model.spool.protocol = max(int(e[0]), sim.protocol)
		sim.protocol = sim.node.m.Protocol() // a Finalize applies from the next entry on
	}
	for i, c := range commands {
		kind := uint64(machine.KindOf(c.payload))
		sim.stats.kinds[kind]++
		if replies[i].Err != nil {
			sim.stats.refused[kind]++
		}
		sim.model.apply(index, c, replies[i])
		sim.recordDenial(c, replies[i])
		if i == len(commands)-1 {
			sim.node.checkRemoval(c, replies[i])
		}
	}
	if e != nil {
		sim.model.mailbox.syncFolders(sim.node)
		sim.model.objects.sync(sim.node)
	}
}

// crash simulates a power failure of the node. All in-memory state is lost, and the log is replayed, including some
// entries that the store already reflects.
func (sim *simulation) crash() {
	for _, s := range sim.delivery.activeSessions() {
		sim.delivery.killSession(s)
	}
	sim.log, sim.commands = sim.log[:sim.durableLen], sim.commands[:sim.durableLen]
	sim.node.crash(sim.rng)
	applied := sim.node.m.Applied()
	for i := max(1, applied-min(applied, sim.rng.Uint64N(5))); i <= uint64(len(sim.log)); i++ {
		if e := sim.log[i-1]; e == nil {
			sim.node.skip(i)
		} else if replies, _ := sim.node.apply(i, e); i > applied {
			sim.applyToModel(i, replies)
		} else if replies != nil {
			fail(7, "entry %d was applied again", i)
		}
		if i > applied && int(i) > len(sim.replyHashes) {
			sim.applyToModel(i, nil)
		}
	}
	sim.delivery.resetPlan()
	sim.check()
}

// advanceFollower applies some of the outstanding entries to the follower. If all is set, it applies all of them
// and compares the replicas.
func (sim *simulation) advanceFollower(all bool) {
	applied := sim.follower.m.Applied()
	to := uint64(len(sim.log))
	if !all && to > applied {
		to = applied + sim.rng.Uint64N(to-applied+1)
	}
	for i := max(1, applied-min(applied, sim.rng.Uint64N(3))); i <= to; i++ {
		if sim.log[i-1] == nil {
			sim.follower.skip(i)
		} else if replies, _ := sim.follower.apply(i, sim.log[i-1]); i <= applied && replies != nil {
			fail(7, "entry %d was applied again", i)
		}
	}
	if all {
		sim.checkReplicasEqual()
	}
}

// restoreFollower restores the follower from a snapshot of the node.
func (sim *simulation) restoreFollower() {
	sim.countFault("a replica is restored from a snapshot")
	sim.node.flush()
	sim.follower.restore(sim.node)
	sim.checkReplicasEqual()
}

// runSimulation runs the given number of random steps and then calls heal. The error, if any, is a violation.
func runSimulation(seed uint64, steps int, bugs *plantedBugs) (st stats, err error) {
	sim := newSimulation(seed, bugs)
	defer sim.close()
	defer func() {
		st = sim.stats
		switch r := recover().(type) {
		case nil:
		case violation:
			err = r
		default:
			panic(r)
		}
	}()
	sim.setUp()
	for i := range steps {
		sim.step()
		if i%4 == 0 {
			sim.check()
		}
	}
	sim.heal()
	return sim.stats, nil
}

// heal stops all faults, lifts all holds, and checks that the queues drain (invariant 8).
func (sim *simulation) heal() {
	sim.faultsDisabled = true
	sim.verify()
	sim.releaseAll()
	for start := sim.clock; ; sim.clock += mail.Time(time.Minute.Microseconds()) {
		sim.delivery.schedule()
		for _, s := range sim.delivery.activeSessions() {
			for sim.delivery.sessions[s.queue] == s {
				sim.delivery.stepSession(s)
			}
		}
		sim.check()
		stuck := slices.IndexFunc(queues, func(q spool.QueueName) bool {
			return q.IsPushed() && sim.model.spool.queueLen(q) > 0 && (q.IsAccount() || sim.clock.Sub(start) > 5*time.Hour)
		})
		if stuck < 0 && !slices.ContainsFunc(queues, func(q spool.QueueName) bool { return q.IsOutbound() && sim.model.spool.queueLen(q) > 0 }) {
			break
		}
		if sim.clock.Sub(start) > 50*time.Minute && stuck >= 0 {
			rec, _, _ := sim.node.spool().Queue(queues[stuck])
			fail(8, "%s after all is well queue %s still holds %d messages: %+v", sim.clock.Sub(start), rec.Name, rec.Messages, rec)
		}
	}
	sim.submit(proposal{payload: spool.Expire{Limit: fullExpiryLimit}})
	sim.check()
	sim.objectGen.abortUploads()
	sim.checkBodies()
	sim.verify()
	if sim.objectWeight > 0 {
		sim.advanceFollower(true)
		sim.objectGen.disable()
		sim.checkBodies()
	}
	sim.advanceFollower(true)
}
