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
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/test/tier"
)

// plantedBug is a deliberately injected bug and the number of the invariant that it violates. The bugs use the
// simulation's existing interfaces, so production code needs no hooks: a disk that ignores syncs, a server that
// acknowledges mail without storing it, and direct writes to the state store. Package simtest/machine injects the
// same bugs into the state machine's transactions.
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
	{"drop a local copy before the commit", 13, func(sim *simulation) { sim.repeat(2*time.Minute, sim.dropReservedChunks) }},
	{"delete an object that is needed", 13, func(sim *simulation) { sim.repeat(20*time.Minute, sim.deleteSparsePacks) }},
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

// loseSyncedWrites periodically makes all disks ignore syncs, sends mail, and then cuts the power.
func (sim *simulation) loseSyncedWrites() {
	sim.repeat(20*time.Minute, func() {
		for _, n := range sim.w.cluster.nodes {
			n.disk.log.disableSync()
		}
		sim.w.TrySendMail(3, sim.randomAccount()+"@"+providerDomain)
		for _, n := range sim.w.cluster.nodes {
			if !n.isDown() {
				n.proc.crash(0) // one node that kept its writes would restore them
			}
		}
	})
}

// dropReservedChunks deletes the local copies of the chunks that are being uploaded.
func (sim *simulation) dropReservedChunks() {
	for _, n := range sim.w.cluster.nodes {
		sim.mutateState(n, func(tx *kv.Batch, r spool.Reader) {
			const prefix, reservationLen = "Oc/", 8
			sim.w.must("find the reservations", kv.Each(r.R, kv.Prefix(prefix), func(key, value []byte) error {
				if id, _ := body.ParseChunkName(key[len(prefix):]); len(value) == reservationLen {
					return tx.Delete(body.ChunkKey(id.Body, id.N))
				}
				return nil
			}))
		})
	}
}

// deleteSparsePacks deletes the objects that hold deleted mail, without rewriting the rest.
func (sim *simulation) deleteSparsePacks() {
	if sim.w.cluster.isDown() {
		return
	}
	var err error
	for p := range sim.w.cluster.spoolState().Bodies().Packs(0, &err) {
		if p.FirstDeletion != 0 {
			sim.w.Store.put(packKey(p), nil)
		}
	}
	sim.w.must("read the packs", err)
}

func be64(n uint64) []byte {
	b := make([]byte, 8)
	for i := range b {
		b[i] = byte(n >> (56 - 8*i))
	}
	return b
}

// corruptPeriodically applies mutate to a random account's records every few minutes, while all goroutines are
// idle.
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

// plantedSeeds is the number of runs within which an injected bug must be detected.
const plantedSeeds = 200

// Each injected bug is detected by the check for the invariant that it violates.
func TestPlantedBugsAreFound(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	for _, bug := range plantedBugs {
		t.Run(bug.name, func(t *testing.T) {
			bug.mustDetect(t, plantedSeeds, func(w *World) {
				if bug.guarantee == 13 {
					useObjectStore(w.Config)
				}
				w.Start()
				sim := newSimulation(w)
				bug.plant(sim)
				sim.run(2 * time.Hour)
				w.checker.Check()
			}, 1)
		})
	}
}

// mustDetect runs the scenario with successive seeds until the bug is detected, and fails the test if it never is.
func (b plantedBug) mustDetect(t *testing.T, seeds uint64, scenario func(w *World), nodes int) {
	for s := uint64(1); s <= seeds; s++ {
		detector := &violationDetector{TB: t, want: fmt.Sprintf("invariant %d:", b.guarantee)}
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

// violationDetector is a testing.TB that aborts the scenario with a panic when the expected violation is reported.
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

// Failed implements testing.TB. It returns false so that World.close does not print the journal.
func (d *violationDetector) Failed() bool { return false }
