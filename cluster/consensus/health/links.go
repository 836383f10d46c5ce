package health

import (
	"maps"
	"slices"
	"time"
)

// This file compares the links to the peers. Forwarded commands and polls only trigger a probe, because the leader has
// more of them to serve than the other nodes. The probe gives all peers the same work.

// ProbeBytes is the size of a probe's request, and of its response.
const ProbeBytes = 64 << 10

const (
	minDelay  = 150 * time.Millisecond // of a request that counts as delayed; less than TCP takes to retransmit
	longDelay = time.Second            // of a probe, or of a forwarded command with its commit

	// A link to a distant site, or one of little capacity, is no fault. These are the limits of its baselines.
	maxRoundTrip = 350 * time.Millisecond
	maxIdleProbe = 400 * time.Millisecond

	probeRoundTrips = 10 // that a probe may need, including TCP slow start

	// busyTraffic is the Report.Traffic from which a node's link works, however long a probe waits for it.
	busyTraffic = 1 << 20
)

// A link is slow from the time that its score reaches slowScore until it falls to 0. The score rises if more than one
// probe in three is delayed on this link, but not on all others.
const (
	delayedPoints = 2 // twice that after longDelay
	promptPoints  = -1
	clearPoints   = -5 // the link is steady, or all other links have delayed this probe or the previous one
	slowScore     = 8
	maxScore      = 12

	restPolls = 15 // between the probes of a link at maxScore
)

// baseline is how long a request takes on an idle link. It rises only if steadyRun requests in a row take about equally
// long, which delays from packet loss or load rarely do.
type baseline struct {
	value time.Duration
	run   int           // the latest requests that took about as long as the first of them
	first time.Duration // of that run
}

const steadyRun = 5

func (b *baseline) record(took time.Duration) {
	jitter := b.first/5 + 5*time.Millisecond
	if b.run == 0 || (took-b.first).Abs() > jitter {
		b.run = 0
		b.first = took
	}
	b.run++
	b.value = min(b.value, took)
	if b.run == steadyRun {
		b.value = min(b.first, took)
	}
}

// link is the evidence about the link to one peer.
type link struct {
	polls, probes baseline
	hasResponded  bool // since the last probe began; a peer that is down thus fails only one probe
	wasDelayed    bool // in the last probe
	isSuspect     bool
	score         int
	isSlow        bool
	restUntil     int // value of Monitor.polls
}

func (l *link) recordPoll(took time.Duration) {
	l.polls.record(took)
	if took >= min(l.polls.value, maxRoundTrip)+minDelay {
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
	isLong := r.took >= max(minDelay, probeRoundTrips*min(l.polls.value, maxRoundTrip))
	return isLong && r.traffic < busyTraffic && r.isMuchSlowerThan(min(l.probes.value, maxIdleProbe))
}

// pointsFor returns the points for a probe, given its durations on the other links that are prompt.
func (l *link) pointsFor(r probeResult, others []time.Duration) int {
	isSteady := l.probes.run >= steadyRun
	mayBecomeBaseline := l.probes.run > 1 && !isSteady && r.took < probeRoundTrips*maxRoundTrip
	switch {
	case len(others) == 0, isSteady && !l.isDelayed(r):
		return clearPoints
	case !l.isDelayed(r), !r.isMuchSlowerThan(slices.Min(others)):
		return promptPoints
	case mayBecomeBaseline:
		return 0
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
	isProbing bool // a probe is in progress
}

func (ls *links) to(peer string) *link {
	if ls.byPeer == nil {
		ls.byPeer = map[string]*link{}
	}
	if ls.byPeer[peer] == nil {
		ls.byPeer[peer] = &link{isSuspect: true} // the first probes measure its baseline
	}
	return ls.byPeer[peer]
}

// slowPeers returns the peers whose link is slow.
func (ls *links) slowPeers() []string {
	peers := slices.Sorted(maps.Keys(ls.byPeer))
	return slices.DeleteFunc(peers, func(peer string) bool { return !ls.byPeer[peer].isSlow })
}

// expire forgets the nodes that are no longer peers, and clears the links that cannot be compared with another.
func (ls *links) expire(peers []string, isRunning func(peer string) bool) {
	maps.DeleteFunc(ls.byPeer, func(peer string, _ *link) bool { return !slices.Contains(peers, peer) })
	for _, peer := range peers {
		if !slices.ContainsFunc(peers, func(other string) bool { return other != peer && isRunning(other) }) {
			ls.to(peer).addPoints(-maxScore, 0)
		}
	}
}

// beginProbe returns the peers to probe now, or nil.
func (ls *links) beginProbe(peers []string, poll int) []string {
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
// timeout after a failure.
func (m *Monitor) RecordProbe(times map[string]time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.links.isProbing = false
	results := map[string]probeResult{}
	prompt := map[string]time.Duration{}
	for peer, took := range times { //deterministic: fills maps
		results[peer] = probeResult{took, m.reports[peer].Traffic}
		l := m.links.to(peer)
		l.probes.record(took)
		isDelayed := l.isDelayed(results[peer])
		if !isDelayed && !l.wasDelayed {
			prompt[peer] = took
		}
		l.wasDelayed = isDelayed
	}
	for peer, r := range results { //deterministic: each has its own link
		others := maps.Clone(prompt)
		delete(others, peer)
		l := m.links.to(peer)
		l.addPoints(l.pointsFor(r, slices.Collect(maps.Values(others))), m.polls)
	}
}
