package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/test/tier"
)

// After up to three faults at any phase of a move, an upload or a backup, the advice of "status" leads back to normal
// service, with all mail that still exists (invariant 17).
func TestTheAdviceOfStatusLeadsToRecovery(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	t.Parallel()
	covered := map[string]bool{}
	all := worldSeeds(orUnderRace(tier.Seeds[uint64](4, 4, 30), 2))
	run := func(seed uint64) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				runRecovery(t, seed, func(r *recoveryRun) { r.injectFaults(covered) })
			})
		})
	}
	for _, seed := range all {
		run(seed)
	}
	if len(all) < minCoveringRuns {
		return
	}
	for n := uint64(len(all)); !t.Failed(); n++ {
		missing := missingRecoveryCases(covered)
		if len(missing) == 0 {
			return
		}
		if n >= maxCoveringRuns {
			t.Fatalf("no run has covered %q", missing)
		}
		run(all[0] + n)
	}
}

// runRecovery starts both servers, calls inject, and has the operator recover from its faults and complete the move.
func runRecovery(t *testing.T, seed uint64, inject func(*recoveryRun)) {
	w := newWorld(t, seed, 1)
	defer w.close()
	r := newRecoveryRun(w)
	defer r.close()
	r.setUp()
	inject(r)
	r.recover()
	r.completeMove()
	r.checkNothingBounced()
}

// A series of at least minCoveringRuns continues until it has covered every phase and fault, or has maxCoveringRuns.
const (
	minCoveringRuns = 30
	maxCoveringRuns = 600
)

// missingRecoveryCases returns the phases and faults that are not in covered.
func missingRecoveryCases(covered map[string]bool) []string {
	var want []string
	for _, p := range recoveryPhases {
		want = append(want, p.name)
	}
	for _, f := range recoveryFaults {
		want = append(want, "source: "+f.name, "destination: "+f.name)
	}
	return slices.DeleteFunc(want, func(name string) bool { return covered[name] })
}

// injectFaults injects one to three faults, and stores in covered those that have struck in their phase. It takes the
// copies for the restores in a phase too.
func (r *recoveryRun) injectFaults(covered map[string]bool) {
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
			covered[p.name] = true
			covered[s.name+": "+f.name] = true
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
