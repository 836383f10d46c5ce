package health

import (
	"maps"
	"slices"
	"time"
)

// This file compares the links to the peers. Forwarded commands and polls only arouse suspicion, because the leader has
// more of them to serve than the other nodes. A probe then gives all peers the same work.

// ProbeBytes is the size of a probe's request, and of its response.
const ProbeBytes = 64 << 10

const (
	minDelay  = 150 * time.Millisecond // of a request that counts as delayed; less than TCP takes to retransmit
	longDelay = time.Second            // of a probe, or of a forwarded command with its commit

	// A link to a distant site is no fault. See link.roundTrip.
	roundTripPolls  = 32
	steadyPolls     = 3
	maxRoundTrip    = 350 * time.Millisecond
	probeRoundTrips = 10 // that a probe may need, including TCP slow start

	// Nor is a link of little capacity. Its capacity shows in the fastest of the latest probes.
	capacityProbes = 64
	maxIdleProbe   = 400 * time.Millisecond

	// busyTraffic is the Report.Traffic from which a node's link works, however long a probe waits for it.
	busyTraffic = 1 << 20
)

// A link is slow from the time that its score reaches slowScore until it falls to 0. The score rises if more than one
// probe in three is delayed on this link, but not on all others.
const (
	delayedPoints = 2 // twice that after longDelay
	promptPoints  = -1
	sharedPoints  = -5 // the probe was delayed on all other links
	slowScore     = 8
	maxScore      = 12

	restPolls = 15 // between the probes of a link at maxScore
)

// link is the evidence about the link to one peer.
type link struct {
	pollTimes    []time.Duration // of the latest polls that were answered
	probeTimes   []time.Duration
	hasResponded bool // since the last probe began; a peer that is down thus fails only one probe
	isSuspect    bool
	score        int
	isSlow       bool
	restUntil    int // value of Monitor.polls
}

// appendRecent appends a duration, and keeps at most limit of them.
func appendRecent(times []time.Duration, d time.Duration, limit int) []time.Duration {
	times = append(times, d)
	return times[max(0, len(times)-limit):]
}

// fastest returns the least of limit and times.
func fastest(times []time.Duration, limit time.Duration) time.Duration {
	return slices.Min(append([]time.Duration{limit}, times...))
}

// roundTrip returns the duration of the fastest of the latest polls. If the last few took about equally long, only
// they count, because the route may have changed. Delays from packet loss are not steady.
func (l *link) roundTrip() time.Duration {
	last := l.pollTimes[max(0, len(l.pollTimes)-steadyPolls):]
	least := fastest(last, maxRoundTrip)
	if slices.ContainsFunc(last, func(d time.Duration) bool { return d > least+least/4 }) {
		return fastest(l.pollTimes, maxRoundTrip)
	}
	return least
}

func (l *link) recordPoll(took time.Duration) {
	l.pollTimes = appendRecent(l.pollTimes, took, roundTripPolls)
	if took >= l.roundTrip()+minDelay {
		l.isSuspect = true
	}
}

// probeResult is the result of a probe on one link.
type probeResult struct {
	took    time.Duration
	traffic int64 // the peer's Report.Traffic
}

// isMuchSlowerThan reports whether a link that needs the given time for a probe would have been slowFactor times as
// fast, even with the peer's other traffic.
func (r probeResult) isMuchSlowerThan(other time.Duration) bool {
	probes := 1 + float64(r.traffic)*r.took.Seconds()/(2*ProbeBytes)
	return r.took.Seconds() >= slowFactor*probes*other.Seconds()
}

// isDelayed reports whether a probe has failed, or took longer than the link's distance, capacity and load explain.
func (l *link) isDelayed(r probeResult) bool {
	isLong := r.took >= max(minDelay, probeRoundTrips*l.roundTrip())
	return isLong && r.traffic < busyTraffic && r.isMuchSlowerThan(fastest(l.probeTimes, maxIdleProbe))
}

// pointsFor returns the points for a probe, given its durations on the other links that did not delay it.
func (l *link) pointsFor(r probeResult, others []time.Duration) int {
	switch {
	case len(others) == 0:
		return sharedPoints
	case !l.isDelayed(r), !r.isMuchSlowerThan(slices.Min(others)):
		return promptPoints
	case r.took >= longDelay:
		return 2 * delayedPoints
	}
	return delayedPoints
}

func (l *link) addPoints(points, poll int) {
	l.score = min(max(l.score+points, 0), maxScore)
	if l.score >= slowScore || l.score == 0 {
		l.isSlow = l.score > 0
	}
	l.restUntil = 0
	if l.score == maxScore {
		l.restUntil = poll + restPolls
	}
}

// links holds the evidence about all peers.
type links struct {
	byPeer    map[string]*link
	isProbing bool
}

func (ls *links) to(peer string) *link {
	if ls.byPeer == nil {
		ls.byPeer = map[string]*link{}
	}
	if ls.byPeer[peer] == nil {
		ls.byPeer[peer] = &link{isSuspect: true} // the first probe measures its capacity
	}
	return ls.byPeer[peer]
}

// slowPeers returns the peers whose link is slow.
func (ls *links) slowPeers() []string {
	peers := slices.Sorted(maps.Keys(ls.byPeer))
	return slices.DeleteFunc(peers, func(peer string) bool { return !ls.byPeer[peer].isSlow })
}

// beginProbe returns the peers to probe now, or nil. It forgets the nodes that are no longer peers.
func (ls *links) beginProbe(peers []string, poll int) []string {
	maps.DeleteFunc(ls.byPeer, func(peer string, _ *link) bool { return !slices.Contains(peers, peer) })
	running := slices.DeleteFunc(slices.Clone(peers), func(peer string) bool { return !ls.to(peer).hasResponded })
	isDue := func(peer string) bool {
		l := ls.to(peer)
		isInDoubt := l.isSuspect || l.score > 0
		return isInDoubt && poll >= l.restUntil
	}
	if ls.isProbing || len(running) < 2 || !slices.ContainsFunc(running, isDue) {
		return nil
	}
	ls.isProbing = true
	for _, peer := range running {
		ls.to(peer).hasResponded = false
		ls.to(peer).isSuspect = false
	}
	return running
}

// RecordPoll records that a peer has answered a poll, and how long that took.
func (m *Monitor) RecordPoll(peer string, took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.recordResponse(peer)
	m.links.to(peer).recordPoll(took)
}

// RecordForward records the outcome of an attempt to forward commands to the leader.
func (m *Monitor) RecordForward(leader string, took time.Duration, isCommitted bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if isCommitted { // on a saturated link, polls may time out behind the commands
		m.recordResponse(leader)
	}
	if !isCommitted || took >= longDelay {
		m.links.to(leader).isSuspect = true
	}
}

// RecordProbe ends the probe that Verdict.ProbeLinks has requested. times holds how long each peer took, which is the
// timeout after a failure. It omits the peers whose build has no probes.
func (m *Monitor) RecordProbe(times map[string]time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.links.isProbing = false
	results := map[string]probeResult{}
	prompt := map[string]time.Duration{}
	for peer, took := range times { //deterministic: fills maps
		results[peer] = probeResult{took, m.reports[peer].Traffic}
		if !m.links.to(peer).isDelayed(results[peer]) {
			prompt[peer] = took
		}
	}
	for peer, r := range results { //deterministic: each has its own link
		others := maps.Clone(prompt)
		delete(others, peer)
		l := m.links.to(peer)
		l.addPoints(l.pointsFor(r, slices.Collect(maps.Values(others))), m.polls)
		l.probeTimes = appendRecent(l.probeTimes, r.took, capacityProbes)
	}
}
