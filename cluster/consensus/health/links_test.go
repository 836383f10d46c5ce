package health

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// path models the link to a peer. It returns how long a poll or a probe takes.
type path func(rng *rand.Rand, poll int, isProbe bool) time.Duration

const probeTimeout = 4 * time.Second

func steadyPath(roundTrip, probe time.Duration) path {
	return func(rng *rand.Rand, _ int, isProbe bool) time.Duration {
		took := roundTrip
		if isProbe {
			took = probe
		}
		return took + time.Duration(rng.Int64N(int64(took/10)))
	}
}

var lan = steadyPath(time.Millisecond, 3*time.Millisecond)

// lossyPath adds a retransmission timeout of Linux for each loss. A probe has about eight chances of one.
func lossyPath(share float64) path {
	return func(rng *rand.Rand, poll int, isProbe bool) time.Duration {
		took, chances := lan(rng, poll, isProbe), 2
		if isProbe {
			chances = 8
		}
		for range chances {
			for rto := 200 * time.Millisecond; rng.Float64() < share; rto *= 2 {
				took += rto
			}
		}
		return min(took, probeTimeout)
	}
}

// changingPath is before until the given poll.
func changingPath(before path, at int, after path) path {
	return func(rng *rand.Rand, poll int, isProbe bool) time.Duration {
		if poll < at {
			return before(rng, poll, isProbe)
		}
		return after(rng, poll, isProbe)
	}
}

// slowPolls returns the polls at which node a has reported its link to b as slow for faultPolls. b has the given
// traffic from poll 10 on.
func slowPolls(seed uint64, polls int, b, c path, traffic int64) (slow []int, probes int) {
	rng := rand.New(rand.NewPCG(seed, 0))
	f := newFixture("b")
	age := 0
	for i := range polls {
		f.RecordPoll("b", b(rng, i, false))
		f.RecordPoll("c", c(rng, i, false))
		f.RecordReport(f.now, "c", Report{})
		if i >= 10 {
			f.RecordReport(f.now, "b", Report{Traffic: traffic})
		}
		if f.poll(Report{}).ProbeLinks != nil {
			probes++
			f.RecordProbe(map[string]time.Duration{"b": b(rng, i, true), "c": c(rng, i, true)})
		}
		if age++; !slices.Contains(f.Complete(f.now, Report{}).SlowLinks, "b") {
			age = 0
		}
		if age >= faultPolls {
			slow = append(slow, i)
		}
	}
	return slow, probes
}

func TestALossyLinkIsReportedUntilItIsRepaired(t *testing.T) {
	const repaired = 100
	for seed := range uint64(20) {
		for name, b := range map[string]path{
			"from the start": lossyPath(0.2),
			"later":          changingPath(lan, 5, lossyPath(0.2)),
			"very narrow":    steadyPath(time.Millisecond, 3*time.Second),
		} {
			slow, probes := slowPolls(seed, 2*repaired, changingPath(b, repaired, lan), lan, 0)
			if len(slow) == 0 || slow[0] > 25 || slow[len(slow)-1] > repaired+restPolls+10 {
				t.Errorf("seed %d, %s: the link is slow at the polls %v", seed, name, slow)
			}
			if probes > repaired/2 {
				t.Errorf("seed %d, %s: %d probes", seed, name, probes)
			}
		}
	}
}

func TestDistanceCapacityLoadAndSharedFaultsMakeNoLinkSlow(t *testing.T) {
	const ms = time.Millisecond
	far := steadyPath(300*ms, 2*time.Second)
	narrow := steadyPath(10*ms, 520*ms) // 2 Mbit/s
	queueing := func(rng *rand.Rand, _ int, _ bool) time.Duration { return time.Duration(600+rng.IntN(2000)) * ms }
	for _, c := range []struct {
		name    string
		b, c    path
		traffic int64
	}{
		{"a distant site", far, lan, 0},
		{"a longer route", changingPath(lan, 10, far), lan, 0},
		{"a narrow line", narrow, lan, 0},
		{"a narrow line that is saturated", changingPath(narrow, 10, queueing), lan, 250_000},
		{"an overloaded leader", changingPath(lan, 10, queueing), lan, 5 << 20},
		{"this node's own link", lossyPath(0.2), lossyPath(0.2), 0},
		{"light loss on all links", lossyPath(0.05), lossyPath(0.05), 0},
	} {
		if slow, _ := slowPolls(1, 2000, c.b, c.c, c.traffic); len(slow) > 0 {
			t.Errorf("%s: the link is slow at the polls %v", c.name, slow)
		}
	}
}

func TestGoodLinksAreProbedOnlyAfterASlowCommand(t *testing.T) {
	if _, probes := slowPolls(1, 100, lan, lan, 0); probes != 1 {
		t.Errorf("%d probes, want only the first", probes)
	}
	f := newFixture("b")
	f.poll(Report{}, "b", "c")
	f.RecordProbe(map[string]time.Duration{"b": time.Millisecond, "c": time.Millisecond})
	f.RecordForward("b", time.Millisecond, true)
	if v := f.poll(Report{}, "b", "c"); v.ProbeLinks != nil {
		t.Errorf("a prompt command caused a probe")
	}
	f.RecordForward("b", longDelay, true)
	if v := f.poll(Report{}, "b", "c"); !slices.Equal(v.ProbeLinks, []string{"b", "c"}) {
		t.Errorf("a slow command caused a probe of %v", v.ProbeLinks)
	}
}

func TestAPeerThatIsDownFailsOnlyOneProbe(t *testing.T) {
	f := newFixture("b")
	f.poll(Report{}, "b", "c")
	f.RecordProbe(map[string]time.Duration{"b": probeTimeout, "c": time.Millisecond})
	for range 2 * faultPolls {
		if v := f.poll(Report{}, "c"); v.ProbeLinks != nil {
			t.Fatalf("a further probe of %v", v.ProbeLinks)
		}
	}
}

// A mark that no probe can clear would keep a paused leader from handing over to the only other node.
func TestALinkThatCannotBeComparedIsNotSlow(t *testing.T) {
	f := newFixture("a")
	for f.poll(Report{}, "b", "c").ProbeLinks != nil {
		f.RecordProbe(map[string]time.Duration{"b": probeTimeout, "c": time.Millisecond})
	}
	before := f.Complete(f.now, Report{}).SlowLinks
	for range restPolls {
		f.poll(Report{}, "b") // the other peer is down
	}
	if after := f.Complete(f.now, Report{}).SlowLinks; len(before) != 1 || len(after) != 0 {
		t.Errorf("the slow links were %v, and are %v", before, after)
	}
}
