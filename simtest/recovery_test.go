package simtest

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/test/tier"
)

// After up to three faults at any phase of a move, an upload or a backup, the advice of "status" leads back to normal
// service, with all mail that still exists (invariant 17).
func TestTheAdviceOfStatusLeadsToRecovery(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	var covered sync.Map
	all := worldSeeds(orUnderRace(tier.Pick[uint64](0, 4, 300), 4))
	if len(all) == 0 {
		all = []uint64{3} // a short run
	}
	t.Cleanup(func() {
		if len(all) >= 100 && !t.Failed() {
			checkRecoveryCoverage(t, &covered)
		}
	})
	for _, seed := range all {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed, 1)
				defer w.close()
				r := newRecoveryRun(w)
				defer r.close()
				r.setUp()
				r.injectFaults(&covered)
				r.recover()
				r.completeMove()
				r.checkNothingBounced()
			})
		})
	}
}

func checkRecoveryCoverage(t *testing.T, covered *sync.Map) {
	var want []string
	for _, p := range recoveryPhases {
		want = append(want, p.name)
	}
	for _, f := range recoveryFaults {
		want = append(want, "source: "+f.name, "destination: "+f.name)
	}
	for _, name := range want {
		if _, found := covered.Load(name); !found {
			t.Errorf("no run has covered %q", name)
		}
	}
}

// injectFaults injects one to three faults, and stores in covered those that have struck in their phase. It takes the
// copies for the restores in a phase too.
func (r *recoveryRun) injectFaults(covered *sync.Map) {
	phases := r.rng.Perm(len(recoveryPhases))[:2+r.rng.IntN(3)]
	sortMovePhases(phases)
	held := func() {}
	for i, k := range phases {
		p, s, atReply := recoveryPhases[k], r.sides()[r.rng.IntN(2)], r.rng.IntN(2) == 0
		reached, release := r.reach(p, s, atReply, held)
		if held = release; i == 0 {
			s.Logf("copies are taken in phase %q (reached: %v)", p.name, reached)
			r.takeCopies()
			continue
		}
		f := recoveryFaults[r.rng.IntN(len(recoveryFaults))]
		s.t.Logf("%s: %s: %s, in phase %q (at the reply: %v, reached: %v)", s.Now(), s.name, f.name, p.name, atReply, reached)
		s.Logf("FAULT at the %s: %s", s.name, f.name)
		if reached {
			covered.Store(p.name, true)
			covered.Store(s.name+": "+f.name, true)
		}
		r.strike(f, s, release)
		if i < len(phases)-1 && r.rng.IntN(4) == 0 {
			r.recover()
		}
	}
}

// sortMovePhases sorts those indexes into recoveryPhases that belong to the move, and leaves the others in place.
func sortMovePhases(phases []int) {
	isOther := func(k int) bool { return !strings.HasPrefix(recoveryPhases[k].name, "move") }
	sorted := slices.DeleteFunc(slices.Sorted(slices.Values(phases)), isOther)
	for i, k := range phases {
		if !isOther(k) {
			phases[i], sorted = sorted[0], sorted[1:]
		}
	}
}

func (r *recoveryRun) strike(f recoveryFault, s *side, release func()) {
	defer release()
	if f.destroys {
		defer r.noteDestroyed(r.existingMail())
	}
	f.inject(r, s, release)
}

// completeMove moves the account if a fault has kept it at the source. The operator follows any further advice.
func (r *recoveryRun) completeMove() {
	for attempt := 1; r.canBeginMove(); attempt++ {
		if attempt > 3 {
			r.source.Fatalf("invariant %d: the account cannot move after the recovery", recoveryInvariant)
		}
		if _, err := r.run(r.source, r.moveCommand()); err != nil {
			r.follow(r.source, err.Error())
		}
		if time.Sleep(10 * time.Second); !r.destination.serves() || r.checkReadable() != nil {
			r.recover()
		}
	}
}
