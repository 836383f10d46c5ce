package health

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Durations in polls.
const (
	reportPolls = 3  // a peer's report is valid; less than faultPolls, so that a stopped node has no fault
	cutOffPolls = 3  // a follower fails to reach its leader before it stops accepting mail
	faultPolls  = 5  // a fault lasts before it counts; also the first pause between handover attempts in one term
	drainPolls  = 2  // a slow leader defers new mail before it hands over
	probePolls  = 30 // between the probes of an idle disk whose fault lasts
)

// Least time between a handover by any node and the next one, by the fault of the leader. An unreachable or paused
// leader stops all other nodes, whereas a slow one only delays them.
const (
	stoppedHoldOff = time.Minute
	slowHoldOff    = 10 * time.Minute

	maxDoublings  = 4             // of the hold-off in a series of handovers, and of the pause between failed attempts
	seriesTimeout = 6 * time.Hour // without a handover ends a series; longer than any hold-off
)

// Monitor tracks the reports of a cluster's members over time. It does no I/O, and is safe for concurrent use. The zero
// value is ready to use.
type Monitor struct {
	verdict atomic.Pointer[Verdict]

	mu           sync.Mutex // guards the fields below
	polls        int        // calls of Judge
	last         Poll
	reports      map[string]peerReport
	reached      map[string]bool // the peers that have responded since the last poll
	unreachable  []string
	leaderMisses int // consecutive polls that the current leader has missed
	syncs        syncTimes
	links        links
	faultAges    map[Fault]int // in polls
	handovers    handovers
}

type peerReport struct {
	Report
	poll int // value of Monitor.polls at its arrival
}

// syncTimes measures the writes to the Raft log.
type syncTimes struct {
	count int           // since the last poll
	total time.Duration // of those writes
	mean  time.Duration // at the last poll that followed a write
}

// handovers limits the rate of handovers.
type handovers struct {
	latest      handover // by a peer, or by this node in an earlier term
	own         handover // this node's last attempt
	attempts    int      // by this node in this term
	nextPoll    int      // the first poll at which this node may make an attempt
	duePolls    int      // consecutive polls at which an attempt was due
	drainEnd    int      // the poll at which a slow leader accepts mail again after a failed attempt
	wasDegraded bool     // this node had a fault under the previous leader, so leading did not cause it
}

type handover struct {
	at      time.Time
	repeats int // earlier handovers in its series
}

func (h *handovers) record(o handover) {
	if o.at.After(h.latest.at) {
		h.latest = o
	}
}

// holdOff returns the least time between the latest handover and one for the given fault.
func (h *handovers) holdOff(fault Kind) time.Duration {
	doublings := min(uint(h.latest.repeats), maxDoublings)
	switch {
	case h.wasDegraded:
		return stoppedHoldOff
	case fault.isSlowness():
		return slowHoldOff << doublings
	}
	return stoppedHoldOff << doublings
}

// Poll is the state of the local node after it has polled all peers.
type Poll struct {
	Node   string
	Report Report
	Peers  []string
	Voters []string
	Leader string // empty if none is known
	Term   uint64
}

// Verdict is the result of a poll. Callers must not modify it.
type Verdict struct {
	Faults     map[Fault]string // the persistent faults of all nodes, with their descriptions
	CutOffTerm uint64           // the term whose leader this follower cannot reach, or 0
	Abstain    bool             // this node should not stand for election, because a healthy quorum can do without it
	DeferMail  bool             // this node should leave new mail to the others, because its disk or link is slow
	Preferred  string           // the target of a leadership transfer that names none; "" leaves the choice to Raft
	HandOverTo string           // the node to which this leader should transfer leadership now, or ""
	ProbeDisk  bool             // this node's disk was slow and is idle, so it needs a write to measure it again
	ProbeLinks []string         // the peers that should get a probe now; the caller must then call RecordProbe

	PausedLeader PausedLeader // zero unless the leader is paused
}

// PausedLeader describes a leader whose pause stops the deliveries of all nodes.
type PausedLeader struct {
	Node      string
	Reason    string // its Report.Paused
	Successor string // a voter that could lead instead, or ""
}

// Verdict returns the last result of Judge. It does not block.
func (m *Monitor) Verdict() Verdict {
	if v := m.verdict.Load(); v != nil {
		return *v
	}
	return Verdict{}
}

// RecordSync records the duration of a write to the Raft log.
func (m *Monitor) RecordSync(took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.syncs.count++
	m.syncs.total += took
}

// recordResponse records that a peer has answered a request of this node.
func (m *Monitor) recordResponse(peer string) {
	if m.reached == nil {
		m.reached = map[string]bool{}
	}
	m.reached[peer] = true
	m.links.to(peer).hasResponded = true
}

// RecordReport stores the report from a peer's request or response.
func (m *Monitor) RecordReport(now time.Time, peer string, r Report) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.reports == nil {
		m.reports = map[string]peerReport{}
	}
	m.reports[peer] = peerReport{r, m.polls}
	if r.SinceHandover != nil {
		m.handovers.record(handover{now.Add(-*r.SinceHandover), r.Repeats})
	}
}

// Complete adds the Monitor's measurements to this node's report.
func (m *Monitor) Complete(now time.Time, r Report) Report {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.complete(now, r)
}

func (m *Monitor) complete(now time.Time, r Report) Report {
	r.SyncTime = m.syncs.mean
	r.Unreachable = m.unreachable
	r.SlowLinks = m.links.slowPeers()
	if m.Verdict().CutOffTerm != 0 {
		r.CutOffFrom = m.last.Leader
	}
	if own := m.handovers.own; !own.at.IsZero() {
		r.SinceHandover = new(now.Sub(own.at))
		r.Repeats = own.repeats
	}
	return r
}

// Judge ends a poll. It must be called at regular intervals.
func (m *Monitor) Judge(now time.Time, p Poll) Verdict {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.polls++
	if p.Term != m.last.Term {
		m.leaderMisses = 0
		m.handovers.record(m.handovers.own)
		m.handovers.attempts = 0
		m.handovers.nextPoll = m.polls + reportPolls // time for the previous leader to report its handover
	}
	idle := m.syncs.count == 0
	if !idle {
		m.syncs = syncTimes{mean: m.syncs.total / time.Duration(m.syncs.count)}
	}
	m.unreachable = slices.DeleteFunc(slices.Clone(p.Peers), func(peer string) bool { return m.reached[peer] })
	clear(m.reached)
	for _, peer := range m.unreachable {
		m.links.to(peer).isSuspect = true
	}
	m.leaderMisses++
	if !slices.Contains(m.unreachable, p.Leader) {
		m.leaderMisses = 0
	}

	v := m.view(now, p)
	out := Verdict{Faults: m.persistent(v.faults()), Preferred: v.preferred(p.Node)}
	m.links.expire(p.Peers, v.isRunning)
	out.ProbeLinks = m.links.beginProbe(p.Peers, m.polls)
	if reason := v.reports[p.Leader].Paused; reason != "" {
		out.PausedLeader = PausedLeader{Node: p.Leader, Reason: reason, Successor: v.successor(p.Leader, 0)}
	}
	faults := v.leaderFaults(p.Node)
	fault := m.decisiveFault(p.Node, faults)
	if m.leaderMisses >= cutOffPolls {
		out.CutOffTerm = p.Term
	}
	_, lasts := out.Faults[Fault{p.Node, fault}]
	if p.Leader != "" && p.Leader != p.Node {
		m.handovers.wasDegraded = lasts
	}
	if idle && slices.Contains(faults, SlowDisk) {
		out.ProbeDisk = out.Faults[Fault{p.Node, SlowDisk}] == "" || m.polls%probePolls == 0
	}
	successor := v.successor(p.Node, m.last.Report.Applied) // under load, every follower is slightly behind
	out.Abstain = lasts && successor != ""
	if m.beginHandover(now, p, fault, successor != "") {
		out.HandOverTo = successor
	}
	if successor != "" && fault.isSlowness() {
		isSlowFollower := lasts && p.Leader != p.Node // a leader that stays must still store its bounces
		out.DeferMail = isSlowFollower || m.polls < m.handovers.drainEnd
	}
	m.last = p
	m.verdict.Store(&out)
	return out
}

// decisiveFault returns the most severe of a node's leaderFaults that is persistent, or else the oldest.
// It returns "" if there are none.
func (m *Monitor) decisiveFault(node string, faults []Kind) Kind {
	if len(faults) == 0 {
		return ""
	}
	age := func(k Kind) int { return min(m.faultAges[Fault{node, k}], faultPolls) }
	return slices.MaxFunc(faults, func(a, b Kind) int { return age(a) - age(b) })
}

// view discards the expired reports, and returns the others together with this node's.
func (m *Monitor) view(now time.Time, p Poll) view {
	maps.DeleteFunc(m.reports, func(_ string, r peerReport) bool { return m.polls-r.poll > reportPolls })
	v := view{voters: p.Voters, reports: map[string]Report{p.Node: m.complete(now, p.Report)}}
	for _, peer := range p.Peers {
		if r, ok := m.reports[peer]; ok {
			v.reports[peer] = r.Report
		}
	}
	return v
}

// persistent updates the ages of the current faults, and returns the faults that have lasted for faultPolls.
func (m *Monitor) persistent(faults map[Fault]string) map[Fault]string {
	ages := map[Fault]int{}
	for f := range faults { //deterministic: fills a map
		ages[f] = m.faultAges[f] + 1
	}
	m.faultAges = ages
	maps.DeleteFunc(faults, func(f Fault, _ string) bool { return ages[f] < faultPolls })
	return faults
}

// beginHandover reports whether this node should hand over now, and if so records the attempt.
//
// A slow leader first defers new mail, so that the messages in flight complete. An election blocks it for several syncs,
// so they would be committed but not confirmed in time, and their senders would send them again. It starts before the
// fault counts, because a later handover would cause such timeouts on the other nodes.
func (m *Monitor) beginHandover(now time.Time, p Poll, fault Kind, hasSuccessor bool) bool {
	h := &m.handovers
	sinceLatest := now.Sub(h.latest.at)
	age := m.faultAges[Fault{p.Node, fault}]
	isAllowed := m.polls >= h.nextPoll && sinceLatest >= h.holdOff(fault)
	if !hasSuccessor || p.Leader != p.Node || !isAllowed || age < faultPolls-drainPolls {
		h.duePolls = 0
		return false
	}
	h.duePolls++
	h.drainEnd = m.polls + faultPolls
	isDraining := fault.isSlowness() && h.duePolls <= drainPolls
	if isDraining || age < faultPolls {
		return false
	}
	h.own = handover{at: now}
	if sinceLatest < seriesTimeout {
		h.own.repeats = h.latest.repeats + 1
	}
	h.nextPoll = m.polls + faultPolls<<min(h.attempts, maxDoublings)
	h.attempts++
	return true
}
