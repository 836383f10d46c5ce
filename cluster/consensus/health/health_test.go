package health

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// report returns the report of an eligible node that is up to date.
func report(syncMillis int, unreachable ...string) Report {
	return Report{Eligible: true, Applied: 10, SyncTime: time.Duration(syncMillis) * time.Millisecond, Unreachable: unreachable}
}

func TestFaultsAndSuccessor(t *testing.T) {
	ok := report(2)
	slow := report(2000)
	cutOff := report(2, "a")
	blocked := cutOff
	blocked.CutOffFrom = "a"
	behind := Report{Eligible: true, Applied: 9}
	paused := ok
	paused.Paused = "of a full disk"
	lossy := ok
	lossy.SlowLinks = []string{"a"}
	for _, c := range []struct {
		name      string
		voters    int
		reports   []Report // of a, b, c and so on; a is the leader
		faults    string
		successor string
	}{
		{"healthy", 3, []Report{ok, ok, ok}, "", ""},
		{"firewalled leader", 3, []Report{ok, cutOff, cutOff}, "a unreachable", "b"},
		{"firewalled follower", 3, []Report{report(2, "c"), report(2, "c"), ok}, "c unreachable", ""},
		{"stopped follower", 3, []Report{report(2, "c"), report(2, "c")}, "", ""},
		{"one follower cannot dial", 3, []Report{ok, report(2, "a", "c"), ok}, "", ""},
		{"no follower can dial", 3, []Report{ok, report(2, "a", "c"), report(2, "a", "b")}, "a unreachable", ""},
		{"slow leader", 3, []Report{slow, ok, report(1)}, "a slow_disk", "c"},
		{"slower but fast enough", 3, []Report{report(200), ok, ok}, "", ""},
		{"slow follower", 3, []Report{ok, slow, ok}, "b slow_disk", ""},
		{"two slow disks", 3, []Report{slow, slow, ok}, "", ""},
		{"three slow disks", 3, []Report{slow, report(500), report(600)}, "", ""},
		{"one follower is behind", 3, []Report{slow, behind, ok}, "a slow_disk", "c"},
		{"both are behind", 3, []Report{slow, behind, behind}, "a slow_disk", ""},
		{"a follower is stopping", 3, []Report{slow, {Applied: 10}, ok}, "a slow_disk", ""},
		{"broken link between followers", 3, []Report{slow, report(2, "c"), ok}, "a slow_disk", ""},
		{"a follower sends no report", 3, []Report{slow, ok}, "", ""},
		{"two voters and a learner", 2, []Report{slow, cutOff, cutOff}, "", ""},
		{"fast learner", 3, []Report{slow, ok, ok, report(1)}, "a slow_disk", "b"},
		{"two of five are cut off", 5, []Report{ok, cutOff, cutOff, ok, ok}, "", ""},
		{"firewalled, and one of five is down", 5, []Report{ok, cutOff, cutOff, cutOff}, "a unreachable", "b"},
		{"two of five are slow", 5, []Report{slow, slow, ok, ok, ok}, "a slow_disk, b slow_disk", "c"},
		{"the leader misses one of five", 5, []Report{report(2000, "b"), ok, ok, ok, ok}, "a slow_disk", "c"},
		{"one of five cannot dial", 5, []Report{slow, report(1, "a", "c", "d", "e"), ok, ok, ok}, "a slow_disk", "c"},
		{"stopped with a dead uplink", 3, []Report{{Delivery: map[string]string{"c": "timeout"}}, ok}, "", ""},
		{"the leader blocks one follower", 3, []Report{ok, blocked, ok}, "b cut_off", ""},
		{"the leader blocks both", 3, []Report{ok, blocked, blocked}, "a unreachable", "b"},
		{"paused leader", 3, []Report{paused, ok, ok}, "a paused", "b"},
		{"two are paused", 3, []Report{paused, paused, ok}, "a paused, b paused", "c"},
		{"all are paused", 3, []Report{paused, paused, paused}, "", ""},
		{"paused, and a follower is down", 3, []Report{paused, ok}, "a paused", "b"},
		{"paused, and the fit voter is behind", 3, []Report{paused, paused, behind}, "a paused, b paused", ""},
		{"paused, and only a learner is fit", 2, []Report{paused, paused, ok}, "", ""},
		{"slow leader and paused follower", 3, []Report{slow, paused, ok}, "a slow_disk, b paused", "c"},
		{"lossy leader", 3, []Report{ok, lossy, lossy}, "a slow_link", "b"},
		{"one lossy link", 3, []Report{ok, lossy, ok}, "", ""},
		{"dead uplink", 3, []Report{{Delivery: map[string]string{"a": "timeout"}}, ok, ok}, "a delivery", ""},
	} {
		names := []string{"a", "b", "c", "d", "e"}
		v := view{voters: names[:c.voters], reports: map[string]Report{}}
		for i, r := range c.reports {
			v.reports[names[i]] = r
		}
		var faults []string
		for f := range v.faults() {
			faults = append(faults, f.Node+" "+string(f.Kind))
		}
		slices.Sort(faults)
		if got := strings.Join(faults, ", "); got != c.faults {
			t.Errorf("%s: the faults are %q, want %q", c.name, got, c.faults)
		}
		if got := v.successor("a", 10); got != c.successor {
			t.Errorf("%s: the successor is %q, want %q", c.name, got, c.successor)
		}
	}
}

// fixture is the Monitor of node a in a cluster of three.
type fixture struct {
	Monitor
	now    time.Time
	leader string
	term   uint64
}

func newFixture(leader string) *fixture {
	return &fixture{now: time.Unix(0, 0), leader: leader, term: 1}
}

// poll advances the time by a second, in which the given peers respond with r.
func (f *fixture) poll(r Report, peers ...string) Verdict {
	f.now = f.now.Add(time.Second)
	for _, peer := range peers {
		f.RecordPoll(peer, time.Millisecond)
		f.RecordReport(f.now, peer, r)
	}
	voters := []string{"a", "b", "c"}
	return f.Judge(f.now, Poll{Node: "a", Peers: voters[1:], Voters: voters, Leader: f.leader, Term: f.term})
}

func TestHandoversAreRateLimited(t *testing.T) {
	f := newFixture("a")
	wantHandover := func(name string, peers Report, want time.Duration) {
		t.Helper()
		waited := time.Second
		for f.poll(peers, "b", "c").HandOverTo == "" && waited < time.Hour {
			waited += time.Second
		}
		if waited != want {
			t.Errorf("%s: a handover after %s, want %s", name, waited, want)
		}
	}
	const drain = drainPolls * time.Second
	f.poll(report(2), "b", "c")
	f.RecordSync(2 * time.Second)
	wantHandover("first attempt", report(2), faultPolls*time.Second)
	wantHandover("after a failed attempt", report(2), faultPolls*time.Second+drain)
	wantHandover("after two failed attempts", report(2), 2*faultPolls*time.Second+drain)
	f.term += 2
	wantHandover("elected again", report(2), slowHoldOff+drain)
	f.term += 2
	wantHandover("third of a series", report(2), 2*slowHoldOff+drain)

	previous := f.Complete(f.now, Report{})
	f = newFixture("a")
	f.RecordReport(f.now, "b", previous)
	wantHandover("after a peer's handover", report(2, "a"), 4*stoppedHoldOff)

	f.term += 2
	f.now = f.now.Add(seriesTimeout)
	wantHandover("after a quiet period", report(2, "a"), (reportPolls+1)*time.Second)
	f.term += 2
	wantHandover("second of a new series", report(2, "a"), stoppedHoldOff)

	f.RecordSync(2 * time.Second)
	f.leader = "b"
	for range faultPolls {
		f.poll(report(2), "b", "c")
	}
	f.leader = "a"
	f.term += 2
	wantHandover("slow before it was elected", report(2), stoppedHoldOff-faultPolls*time.Second+drain)
}

func TestASlowLeaderDefersMailOnlyForItsHandover(t *testing.T) {
	f := newFixture("a")
	f.poll(report(2), "b", "c")
	f.RecordSync(2 * time.Second)
	for polls := 1; polls <= faultPolls; polls++ {
		v := f.poll(report(2), "b", "c")
		handsOver := v.HandOverTo != ""
		if v.DeferMail != (polls >= faultPolls-drainPolls) || handsOver != (polls == faultPolls) {
			t.Errorf("after %d polls: %+v", polls, v)
		}
	}
	f.term += 2
	for range faultPolls {
		f.poll(report(2), "b", "c")
	}
	if f.Verdict().DeferMail {
		t.Error("the leader defers mail during the hold-off")
	}
}

func TestALastingSlowDiskIsRarelyProbed(t *testing.T) {
	f := newFixture("b")
	f.RecordSync(2 * time.Second)
	probes := 0
	for range 2 * probePolls {
		if v := f.poll(report(2), "b", "c"); v.ProbeDisk && len(v.Faults) > 0 {
			probes++
		}
	}
	if probes != 2 {
		t.Errorf("%d probes, want 2", probes)
	}
}

func TestADegradedNodeAbstainsUnlessItIsNeeded(t *testing.T) {
	f := newFixture("")
	for range faultPolls {
		f.poll(report(2, "a"), "b", "c")
	}
	if v := f.Verdict(); !v.Abstain || v.HandOverTo != "" {
		t.Errorf("with two healthy peers: %+v", v)
	}
	if f.poll(report(2, "a"), "b").Abstain {
		t.Error("the node abstains although a peer is down")
	}
}

func TestAFollowerIsCutOffOnlyFromTheLeaderThatItMissed(t *testing.T) {
	f := newFixture("b")
	f.poll(report(2), "b", "c")
	for polls := 1; polls <= 2*faultPolls; polls++ {
		v := f.poll(report(2, "b"), "c")
		_, reported := v.Faults[Fault{"a", CutOff}]
		if cutOff := v.CutOffTerm == 1; cutOff != (polls >= cutOffPolls) || reported != (polls >= cutOffPolls+faultPolls) {
			t.Errorf("after %d polls: %+v", polls, v)
		}
	}
	f.term++
	if f.poll(report(2), "c").CutOffTerm != 0 {
		t.Error("the misses of an earlier term count")
	}
}

// Without the probe, the last write before a quiet period would count as a persistent fault.
func TestASlowWriteOnAnIdleNodeIsMeasuredAgain(t *testing.T) {
	f := newFixture("a")
	f.RecordSync(2 * time.Second)
	probes := 0
	for range 2 * faultPolls {
		v := f.poll(report(2), "b", "c")
		if len(v.Faults) > 0 {
			t.Fatalf("one slow write caused %v", v.Faults)
		}
		if v.ProbeDisk {
			probes++
			f.RecordSync(time.Millisecond)
		}
	}
	if probes != 1 {
		t.Errorf("%d probes, want 1", probes)
	}
}
