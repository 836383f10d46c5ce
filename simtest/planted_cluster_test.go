package simtest

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/simtest/simnet"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// plantedClusterBugs lists the injected bugs that need a cluster; see plantedBug.
var plantedClusterBugs = []plantedBug{
	{"acknowledge on the leader only", 1, func(sim *simulation) {
		sim.repeat(time.Minute, func() {
			for _, n := range sim.w.cluster.nodes {
				n.installFalseAcks()
			}
		})
		sim.repeat(20*time.Minute, func() {
			sim.isolateLeader()
			for range 4 { // each message goes to a random node that responds
				sim.w.TrySendMail(1, sim.randomAccount()+"@"+providerDomain)
			}
		})
	}},
	{"apply without fsync", 1, (*simulation).loseSyncedWrites},
	{"a claim that is not fenced", 2, func(sim *simulation) {
		for _, s := range sim.w.peers.servers { // make the sessions last long
			sim.w.Net.SetLink(s.addr, simnet.Link{Latency: time.Second, Rate: 500})
		}
		sim.repeat(2*time.Minute, func() {
			sim.dropClaims()
			sim.removeMessages()
		})
	}},
	{"a snapshot that misses a row", 7, func(sim *simulation) {
		sim.repeat(10*time.Minute, func() { sim.mutateState(sim.randomNode(), dropMessage) })
	}},
	{"a clock read in Apply", 7, func(sim *simulation) {
		sim.repeat(10*time.Minute, func() {
			name := sim.randomAccount()
			for _, n := range sim.w.cluster.nodes {
				sim.mutateState(n, func(tx *kv.Batch, r spool.Reader) { skewLastAttempt(tx, r, name, n.number) })
			}
		})
	}},
}

// plantedClusterSeeds is the number of runs within which an injected cluster bug must be detected.
const plantedClusterSeeds = 500

// This is the cluster version of TestPlantedBugsAreFound.
func TestPlantedBugsAreFoundInACluster(t *testing.T) {
	tier.Long(t)
	tier.NoRace(t)
	for _, bug := range plantedClusterBugs {
		t.Run(bug.name, func(t *testing.T) {
			bug.mustDetect(t, plantedClusterSeeds, func(w *World) {
				w.journal.allowError("raft: ")
				w.FormCluster()
				sim := newSimulation(w)
				bug.plant(sim)
				sim.run(45 * time.Minute)
				sim.heal()
				w.checker.Check()
			}, 3)
		})
	}
}

// repeat calls fn at random intervals, each time with all goroutines idle, until heal is called.
func (sim *simulation) repeat(maxInterval time.Duration, fn func()) {
	sim.after(sim.randomDuration(maxInterval/10, maxInterval), func() {
		if sim.healing {
			return
		}
		synctest.Wait()
		fn()
		sim.repeat(maxInterval, fn)
	})
}

// mutateState modifies a running node's state store directly, bypassing Raft.
func (sim *simulation) mutateState(n *Node, mutate func(tx *kv.Batch, r spool.Reader)) {
	if n.isDown() || n.proc.node.Cluster().Failed() != nil {
		return
	}
	tx := n.proc.node.Cluster().StateStore().Begin()
	mutate(tx, n.proc.node.Cluster().Spool())
	sim.w.must("sabotage", tx.Commit())
}

// dropClaims deletes all claims without notifying the sessions that hold them. It does nothing unless all nodes
// have the same applied index, because it would otherwise make the replicas diverge as well.
func (sim *simulation) dropClaims() {
	replicas := sim.w.cluster.replicas()
	if len(replicas) < len(sim.w.cluster.nodes) || slices.ContainsFunc(replicas, func(r replica) bool { return r.applied != replicas[0].applied }) {
		return
	}
	for _, n := range sim.w.cluster.nodes {
		sim.mutateState(n, func(tx *kv.Batch, r spool.Reader) {
			var err error
			for q := range r.Queues("", &err) {
				if q.Claim != nil {
					q.Claim = nil
					tx.Set([]byte("q/"+string(q.Name)), kv.Encode(&q))
				}
			}
		})
	}
}

func dropMessage(tx *kv.Batch, r spool.Reader) {
	var err error
	for key := range r.R.Scan([]byte("m/"), []byte("m0"), &err) {
		tx.Delete(key)
		return
	}
}

// skewLastAttempt shifts a queue's LastAttempt, as if the node had read its own clock while applying a command.
func skewLastAttempt(tx *kv.Batch, r spool.Reader, name string, micros int) {
	q, ok, err := r.Queue(spool.AccountQueue(mail.Login(name)))
	if ok && err == nil {
		q.LastAttempt = q.LastAttempt.Add(time.Duration(micros) * time.Microsecond)
		tx.Set([]byte("q/"+string(q.Name)), kv.Encode(&q))
	}
}
