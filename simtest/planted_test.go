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
	name      string
	guarantee int
	plant     func(sim *simulation)
}

var plantedBugs = []plantedBug{
	{"acknowledge before commit", 1, (*simulation).loseSyncedWrites},
	{"settle a message never sent", 1, func(sim *simulation) {
		for _, s := range sim.w.peers.servers {
			s.SetBehavior(Behavior{DiscardSilently: true, Probability: 0.1})
		}
	}},
	{"forget the schedule row", 6, func(sim *simulation) {
		sim.corruptPeriodically(func(tx *kv.Batch, name string) {
			if q := sim.w.Queue(name); q.Next != 0 {
				key := append([]byte("s/"), be64(uint64(q.Next))...)
				tx.Delete(append(key, q.Name...))
			}
		})
	}},
	{"refund quota twice", 3, func(sim *simulation) {
		sim.corruptPeriodically(func(tx *kv.Batch, name string) {
			u, err := sim.w.cluster.Instance().Cluster().Quota().Usage(mail.Login(name))
			sim.w.must("read the usage", err)
			if u.Messages > 1 {
				tx.Set([]byte("u/"+name), kv.Encode(quota.Usage{Bytes: u.Bytes - 1, Messages: u.Messages - 1}))
			}
		})
	}},
}

// loseSyncedWrites lets disks say that they have synced what is still in their memory, and mail
// come in that moment, and the power fail.
func (sim *simulation) loseSyncedWrites() {
	sim.repeat(20*time.Minute, func() {
		for _, n := range sim.w.cluster.nodes {
			n.disk.log.disableSync()
		}
		sim.w.TrySendMail(3, sim.randomAccount()+"@"+providerDomain)
		for _, n := range sim.w.cluster.nodes {
			if !n.isDown() {
				n.cutPower()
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

// corruptPeriodically changes the rows of some account every few minutes, when all is at rest.
func (sim *simulation) corruptPeriodically(mutate func(tx *kv.Batch, name string)) {
	var step func()
	step = func() {
		synctest.Wait()
		if !sim.w.cluster.isDown() {
			tx := sim.w.cluster.Instance().Cluster().StateStore().Begin()
			mutate(tx, sim.randomAccount())
			sim.w.must("sabotage", tx.Commit())
		}
		sim.after(sim.randomDuration(time.Minute, 10*time.Minute), step)
	}
	sim.after(sim.randomDuration(time.Minute, 10*time.Minute), step)
}

// plantedSeeds is within how many worlds a planted bug must be found.
const plantedSeeds = 200

// The promises' checks bite: each bug is found, by the promise that it breaks.
func TestPlantedBugsAreFound(t *testing.T) {
	tier.LongUnderRace(t)
	for _, bug := range plantedBugs {
		t.Run(bug.name, func(t *testing.T) {
			bug.mustDetect(t, plantedSeeds, func(w *World) {
				w.Start()
				sim := newSimulation(w)
				bug.plant(sim)
				sim.run(2 * time.Hour)
				w.checker.Check()
			}, 1)
		})
	}
}

// mustDetect lets worlds live until one has found the bug.
func (b plantedBug) mustDetect(t *testing.T, seeds uint64, scenario func(w *World), nodes int) {
	for s := uint64(1); s <= seeds; s++ {
		detector := &violationDetector{TB: t, want: fmt.Sprintf("promise %d:", b.guarantee)}
		synctest.Test(t, func(*testing.T) {
			w := newWorld(detector, s, nodes)
			defer func() {
				if r := recover(); r != nil && r != any(detector) {
					panic(r)
				}
				w.close()
			}()
			scenario(w)
		})
		if detector.found != "" {
			t.Logf("found in world %d: %.200s", s, detector.found)
			return
		}
	}
	t.Fatalf("not found in %d worlds", seeds)
}

// violationDetector is a test whose story ends when it fails as is sought.
type violationDetector struct {
	testing.TB
	want, found string
}

// Errorf implements testing.TB.
func (d *violationDetector) Errorf(format string, args ...any) {
	if msg := fmt.Sprintf(format, args...); strings.Contains(msg, d.want) {
		d.found = msg
		panic(d)
	}
}

// Fatalf implements testing.TB.
func (d *violationDetector) Fatalf(format string, args ...any) {
	d.Errorf(format, args...)
	panic(d)
}

// Failed implements testing.TB: nothing is to be told.
func (d *violationDetector) Failed() bool { return false }
