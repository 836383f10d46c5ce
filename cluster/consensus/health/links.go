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
	suspiciousPoll  = 150 * time.Millisecond // above the link's round-trip time; less than TCP takes to retransmit
	minSlowTransfer = time.Second            // for a forwarded command or a probe
	maxRoundTrips   = 10                     // that a probe needs on a good link, including TCP slow start
	roundTripPolls  = 64                     // responses of which the fastest is the link's round-trip time

	// busyTraffic is the Report.Traffic from which a node's link works, however long a probe waits for it.
	busyTraffic = 512 << 10

	// A link's score rises with each slow or failed probe, and falls with any other. The link is slow from slowScore
	// until the score is 0.
	slowScore = 3
	maxScore  = 5

	restPolls = 15 // between the probes of a link at maxScore
)

// link is the evidence about the link to one peer.
type link struct {
	pollTimes    []time.Duration // of the latest polls that were answered
	hasResponded bool            // since the last probe began; a peer that is down thus fails only one probe
	isSuspect    bool
	score        int
	isSlow       bool
	restUntil    int // value of Monitor.polls
}

func (l *link) roundTrip() time.Duration {
	if len(l.pollTimes) == 0 {
		return 0
	}
	return slices.Min(l.pollTimes)
}

func (l *link) recordPoll(took time.Duration) {
	l.pollTimes = append(l.pollTimes, took)
	l.pollTimes = l.pollTimes[max(0, len(l.pollTimes)-roundTripPolls):]
	if took >= l.roundTrip()+suspiciousPoll {
		l.isSuspect = true
	}
}

func (l *link) recordProbe(isSlow bool, poll int) {
	if isSlow {
		l.score = min(l.score+1, maxScore)
	} else {
		l.score = max(l.score-1, 0)
	}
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
		ls.byPeer[peer] = new(link)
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
	if !isCommitted || took >= minSlowTransfer {
		m.links.to(leader).isSuspect = true
	}
}

// RecordProbe ends the probe that Verdict.ProbeLinks has requested. times holds how long each peer took, which is the
// timeout after a failure. It omits the peers whose build has no probes.
func (m *Monitor) RecordProbe(times map[string]time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.links.isProbing = false
	if len(times) == 0 {
		return
	}
	fastest := slices.Min(slices.Collect(maps.Values(times)))
	for peer, took := range times { //deterministic: each has its own link
		l := m.links.to(peer)
		traffic := m.reports[peer].Traffic
		isLong := took >= max(minSlowTransfer, maxRoundTrips*l.roundTrip())

		// The fastest peer would have needed this long for the probe and for the other traffic of this peer.
		work := 1 + float64(traffic)*took.Seconds()/(2*ProbeBytes)
		expected := time.Duration(work * float64(fastest))
		l.recordProbe(isLong && took >= slowFactor*expected && traffic < busyTraffic, m.polls)
	}
}
