package simtest

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/test/tier"
)

// Bugs are planted at seams that a world has anyway, so no production code knows of
// them: a disk that says that it has synced, a server that is believed to have what
// it never got, and a hand in the node's rows. The machine level plants the same
// bugs in the machine's own transactions.
type plantedBug struct {
	name    string
	promise int
	plant   func(c *town)
}

var plantedBugs = []plantedBug{
	{"acknowledge before commit", 1, (*town).lateSyncs},
	{"settle a message never sent", 1, func(c *town) {
		for _, s := range c.w.peers.servers {
			s.Behave(Manner{Forge: true, Chance: 0.1})
		}
	}},
	{"forget the schedule row", 6, func(c *town) {
		c.sabotage(func(tx *kv.Batch, name string) {
			if q := c.w.Queue(name); q.Next != 0 {
				key := append([]byte("s/"), be64(uint64(q.Next))...)
				tx.Delete(append(key, q.Name...))
			}
		})
	}},
	{"refund quota twice", 3, func(c *town) {
		c.sabotage(func(tx *kv.Batch, name string) {
			u, err := c.w.cluster.Node().Cluster().Quota().Usage(mail.Login(name))
			c.w.ok("read the usage", err)
			if u.Messages > 1 {
				tx.Set([]byte("u/"+name), kv.Encode(quota.Usage{Bytes: u.Bytes - 1, Messages: u.Messages - 1}))
			}
		})
	}},
}

// lateSyncs lets disks say that they have synced what is still in their memory, and mail
// come in that moment, and the power fail.
func (c *town) lateSyncs() {
	c.again(20*time.Minute, func() {
		for _, n := range c.w.cluster.nodes {
			n.disk.log.lie()
		}
		c.w.TryMail(3, c.someone()+"@"+providerDomain)
		for _, n := range c.w.cluster.nodes {
			if !n.down() {
				n.die()
			}
		}
	})
}

func be64(n uint64) []byte {
	b := make([]byte, 8)
	for i := range b {
		b[i] = byte(n >> (56 - 8*i))
	}
	return b
}

// sabotage changes the rows of some account every few minutes, when all is at rest.
func (c *town) sabotage(change func(tx *kv.Batch, name string)) {
	var again func()
	again = func() {
		synctest.Wait()
		if !c.w.cluster.down() {
			tx := c.w.cluster.Node().Cluster().StateStore().Begin()
			change(tx, c.someone())
			c.w.ok("sabotage", tx.Commit())
		}
		c.until(c.between(time.Minute, 10*time.Minute), again)
	}
	c.until(c.between(time.Minute, 10*time.Minute), again)
}

// plantedSeeds is within how many worlds a planted bug must be found.
const plantedSeeds = 200

// The promises' checks bite: each bug is found, by the promise that it breaks.
func TestPlantedBugsAreFound(t *testing.T) {
	tier.LongUnderRace(t)
	for _, bug := range plantedBugs {
		t.Run(bug.name, func(t *testing.T) {
			bug.isFound(t, plantedSeeds, func(w *World) {
				w.Start()
				town := newTown(w)
				bug.plant(town)
				town.live(2 * time.Hour)
				w.checker.Check()
			}, 1)
		})
	}
}

// isFound lets worlds live until one has found the bug.
func (b plantedBug) isFound(t *testing.T, seeds uint64, live func(w *World), nodes int) {
	for s := uint64(1); s <= seeds; s++ {
		found := &finder{TB: t, sought: fmt.Sprintf("promise %d:", b.promise)}
		synctest.Test(t, func(*testing.T) {
			w := newWorld(found, s, nodes)
			defer func() {
				if r := recover(); r != nil && r != any(found) {
					panic(r)
				}
				w.end()
			}()
			live(w)
		})
		if found.found != "" {
			t.Logf("found in world %d: %.200s", s, found.found)
			return
		}
	}
	t.Fatalf("not found in %d worlds", seeds)
}

// finder is a test whose story ends when it fails as is sought.
type finder struct {
	testing.TB
	sought, found string
}

// Errorf implements testing.TB.
func (f *finder) Errorf(format string, args ...any) {
	if what := fmt.Sprintf(format, args...); strings.Contains(what, f.sought) {
		f.found = what
		panic(f)
	}
}

// Fatalf implements testing.TB.
func (f *finder) Fatalf(format string, args ...any) {
	f.Errorf(format, args...)
	panic(f)
}

// Failed implements testing.TB: nothing is to be told.
func (f *finder) Failed() bool { return false }
