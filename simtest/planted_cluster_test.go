package simtest

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// Bugs of several nodes are planted as those of one are: see planted_test.go.
var plantedInClusters = []plantedBug{
	{"acknowledge on the leader only", 1, func(c *town) {
		c.again(time.Minute, func() {
			for _, n := range c.w.cluster.nodes {
				n.trustSilence()
			}
		})
		c.again(20*time.Minute, func() {
			c.leaderCutOff()
			for range 4 { // each at the first node that answers
				c.w.TryMail(1, c.someone()+"@"+providerDomain)
			}
		})
	}},
	{"apply without fsync", 1, (*town).lateSyncs},
	{"a claim that is not fenced", 2, func(c *town) {
		for _, s := range c.w.peers.servers { // sessions are to last
			c.w.Net.SetLine(s.addr, Line{Latency: time.Second, Rate: 500})
		}
		c.again(2*time.Minute, func() {
			c.forgetClaims()
			c.removal()
		})
	}},
	{"a snapshot that misses a row", 7, func(c *town) {
		c.again(10*time.Minute, func() { c.inRows(c.node(), dropMessage) })
	}},
	{"a clock read in Apply", 7, func(c *town) {
		c.again(10*time.Minute, func() {
			name := c.someone()
			for _, n := range c.w.cluster.nodes {
				c.inRows(n, func(tx *kv.Batch, r spool.Reader) { touch(tx, r, name, n.number) })
			}
		})
	}},
}

// plantedClusterSeeds is within how many worlds a bug of several nodes must be found.
const plantedClusterSeeds = 500

// TestPlantedBugsAreFound with several nodes.
func TestPlantedBugsAreFoundInAcluster(t *testing.T) {
	tier.Long(t)
	tier.NoRace(t)
	for _, bug := range plantedInClusters {
		t.Run(bug.name, func(t *testing.T) {
			bug.isFound(t, plantedClusterSeeds, func(w *World) {
				w.journal.excuse("raft: ")
				w.Form()
				town := newTown(w)
				bug.plant(town)
				town.live(45 * time.Minute)
				town.heal()
				w.checker.Check()
			}, 3)
		})
	}
}

// again does something now and then, when all is at rest, until the town is healed.
func (c *town) again(most time.Duration, what func()) {
	c.until(c.between(most/10, most), func() {
		if c.healing {
			return
		}
		synctest.Wait()
		what()
		c.again(most, what)
	})
}

// inRows changes the rows of a node that runs, behind its back.
func (c *town) inRows(n *Computer, change func(tx *kv.Batch, r spool.Reader)) {
	if n.down() || n.life.node.Cluster().Failed() != nil {
		return
	}
	tx := n.life.node.Cluster().StateStore().Begin()
	change(tx, n.life.node.Cluster().Spool())
	c.w.ok("sabotage", tx.Commit())
}

// forgetClaims takes the queues from the sessions that work on them, which do not learn
// of it. The nodes must be equally far, or they would differ, too.
func (c *town) forgetClaims() {
	all := c.w.cluster.replicas()
	if len(all) < len(c.w.cluster.nodes) || slices.ContainsFunc(all, func(r replica) bool { return r.applied != all[0].applied }) {
		return
	}
	for _, n := range c.w.cluster.nodes {
		c.inRows(n, func(tx *kv.Batch, r spool.Reader) {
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

// touch lets a queue's row differ by what a node's clock says.
func touch(tx *kv.Batch, r spool.Reader, name string, by int) {
	q, ok, err := r.Queue(spool.AccountQueue(mail.Login(name)))
	if ok && err == nil {
		q.LastAttempt = q.LastAttempt.Add(time.Duration(by) * time.Microsecond)
		tx.Set([]byte("q/"+string(q.Name)), kv.Encode(&q))
	}
}
