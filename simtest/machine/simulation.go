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

// epoch is when every run begins.
var epoch = mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))

// claimTTL is how long a session may be unheard of.
const claimTTL = 10 * time.Minute

// simulation is all that is around a machine.
type simulation struct {
	*environment

	log         [][]byte // nil: an entry of Raft's own
	durableLen  int      // of log; more only where a bug is planted
	commands    [][]proposal
	replyHashes []uint64 // of each entry, as a digest
	recent      []proposal

	node, follower *replica
	model          *model
	bugs           *plantedBugs

	acknowledged []copyKey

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
	clock          mail.Time // of the node: it never goes back, nor is it behind the machine's time
	skew           mail.Time // by how much the next entry's time differs from it
	faultsDisabled bool      // nothing fails any more
	seq            int       // of letters and sessions
	hasOldMember   bool      // the last release is among the members
	stats          stats
}

// stats is what a run came across.
type stats struct {
	entries int
	kinds   map[uint64]int // commands that were taken, by kind
	refused map[uint64]int // and of them those that were refused
	faults  map[string]int
}

func newSimulation(seed uint64, bugs *plantedBugs) *simulation {
	env := &environment{rng: rand.New(rand.NewPCG(seed, 7)), clock: epoch,
		stats: stats{kinds: map[uint64]int{}, refused: map[uint64]int{}, faults: map[string]int{}}}
	m := newModel()
	sim := &simulation{environment: env, model: m, bugs: bugs}
	newStore := func(usePebble bool) store {
		if usePebble {
			return newPebbleStore()
		}
		return newMemStore()
	}
	// Some towns have the disk of a real node.
	sim.node = newReplica("node", newStore(seed%32 == 0), bugs)
	sim.follower = newReplica("twin", newStore(seed%32 == 16), bugs)
	sim.delivery = newDeliverySimulator(env, m.spool, sim.node, sim.bugs, sim.submit)
	sim.relayGen = &relayGenerator{environment: env, base: m.baseModel, dkim: m.dkim, forwards: m.forwards,
		clients: m.clients, node: sim.node}
	sim.spoolGen = &spoolGenerator{environment: env, base: m.baseModel, spool: m.spool, node: sim.node,
		relayGen: sim.relayGen}
	sim.mailboxGen = &mailboxGenerator{environment: env, folders: m.folders, spool: m.spool, spoolGen: sim.spoolGen}
	sim.accountGen = &accountGenerator{environment: env, base: m.baseModel, webhooks: m.webhooks, users: m.users}
	sim.noticeGen = &noticeGenerator{environment: env, base: m.baseModel, spool: m.spool, notices: m.notices,
		announcements: m.announcements, dnsWatch: m.dnsWatch}
	sim.port25Gen = &port25Generator{environment: env, node: sim.node}
	sim.filterGen = &filterGenerator{environment: env, base: m.baseModel, policies: m.policies, node: sim.node}
	sim.ruleGen = &ruleGenerator{environment: env, rules: m.rules, spool: m.spool, mirrors: m.mirrors,
		spoolGen: sim.spoolGen}
	sim.memberGen = &membershipGenerator{environment: env, model: m.membership}
	sim.delivery.resetPlan()
	sim.hasOldMember = sim.rng.IntN(4) == 0
	return sim
}

func (sim *simulation) close() {
	sim.node.close()
	sim.follower.close()
}

func (e *environment) shouldFail(oneIn int) bool { return !e.faultsDisabled && e.rng.IntN(oneIn) == 0 }

// countFault counts one.
func (e *environment) countFault(name string) { e.stats.faults[name]++ }

// submit brings commands into the log as one entry; false: the power failed, and
// nobody has heard an answer.
func (sim *simulation) submit(commands ...proposal) ([]machine.Reply, bool) {
	at := sim.clock + sim.skew + mail.Time(sim.rng.IntN(4_000_000)-2_000_000) // the clocks of two nodes are not one
	sim.skew = 0
	for i := range commands {
		commands[i].payload = sim.adaptToVersion(commands[i].payload)
	}
	for _, q := range queues {
		rec, _, err := sim.node.spool().Queue(q)
		must(err)
		sim.model.spool.grace.lastAttempt[q] = rec.LastAttempt
	}
	e := encodeEntry(at, commands...)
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

// acknowledge is what senders are told.
func (sim *simulation) acknowledge(commands []proposal, replies []machine.Reply) {
	for i, r := range replies {
		c, ok := commands[i].payload.(spool.Enqueue)
		if a, isFiltered := commands[i].payload.(machine.EnqueueFiltered); isFiltered {
			c, ok = a.Message.Enqueue, true
		}
		if a, isRelayed := commands[i].payload.(machine.EnqueueRelayed); isRelayed {
			c, ok = a.Message.Enqueue, true
		}
		if a, isPickup := commands[i].payload.(machine.EnqueuePickup); isPickup {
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

// applyToModel brings an applied entry into the model. One that was applied before, and
// was brought again after a crash, must have the same replies.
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
	}
	for i, c := range commands {
		kind := uint64(machine.KindOf(c.payload))
		sim.stats.kinds[kind]++
		if replies[i].Err != nil {
			sim.stats.refused[kind]++
		}
		sim.model.apply(index, c, replies[i])
	}
	if e != nil {
		sim.model.mailbox.syncFolders(sim.node)
	}
}

// crash is a power failure of the node: what it held in memory is gone, and the
// log is brought again, also entries that its rows have already.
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

// advanceFollower lets the other replica apply some of what it has not.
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

// restoreFollower gives the other replica the rows of the node.
func (sim *simulation) restoreFollower() {
	sim.countFault("a replica is restored from a snapshot")
	sim.node.flush()
	sim.follower.restore(sim.node)
	sim.checkReplicasEqual()
}

// runSimulation lets a town live through steps, and then heals it. The error is a broken
// promise.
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

// heal ends all that is wrong, and expects that everything arrives (8).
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
	sim.checkBodies()
	sim.verify()
	sim.advanceFollower(true)
}
