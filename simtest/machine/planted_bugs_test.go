package machine

import (
	"errors"
	"testing"

	"bsmtpd/test/tier"
)

// maxPlantedSeeds is the number of runs within which a planted bug must be found.
const maxPlantedSeeds = 200

// The checks are effective: each planted bug is detected as a violation of the invariant that it breaks.
func TestPlantedBugsAreFound(t *testing.T) {
	tier.NoRace(t)
	for _, bug := range []struct {
		name      string
		guarantee int
		bugs      plantedBugs
	}{
		{"acknowledge before commit", 1, plantedBugs{ackEarly: true}},
		{"forget the schedule row", 6, plantedBugs{skipSchedule: true}},
		{"refund quota twice", 3, plantedBugs{refundTwice: true}},
		{"do not refund quota", 3, plantedBugs{keepCharge: true}},
		{"settle a message never sent", 1, plantedBugs{settleUnsent: true}},
		{"apply an entry twice", 7, plantedBugs{applyTwice: true}},
		{"read a clock in Apply", 7, plantedBugs{readClock: true}},
		{"a snapshot that misses a row", 7, plantedBugs{loseRecord: true}},
		{"shared records excluded from comparison", 7, plantedBugs{hideRecord: true}},
	} {
		t.Run(bug.name, func(t *testing.T) {
			for s := uint64(1); s <= maxPlantedSeeds; s++ {
				_, err := runSimulation(s, stepsPerRun, &bug.bugs)
				var v violation
				if !errors.As(err, &v) {
					continue
				}
				t.Logf("found in run %d: %v", s, err)
				if v.invariant == bug.guarantee {
					return
				}
			}
			t.Fatalf("not found in %d runs", maxPlantedSeeds)
		})
	}
}
