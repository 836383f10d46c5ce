package delivery

import "time"

// EnqueueStats measures how fast new mail is stored. Stored counts the messages since the node started, and
// TotalLatency sums their times from proposal to application. InFlight is the number of messages being stored now.
type EnqueueStats struct {
	Stored       uint64
	TotalLatency time.Duration
	InFlight     int
}

const (
	paceInterval         = 100 * time.Millisecond // time between updates
	minStarting          = 1                      // lower bound for the limit on starting sessions
	messagesPerStarting  = 8                      // the lower bound is at least one session per this many messages in flight
	initialStarting      = 16                     // the limit before any measurement
	maxSlowdown          = 1.25                   // tolerated ratio of enqueue latency to the baseline
	messagesPerAdmission = 6                      // stored messages per admitted session while enqueuing is slow
	minAdmissions        = 5                      // sessions that may always be admitted per paceInterval

	baselineWindow = 10 * time.Second       // averaging window of the baseline while there is no backlog
	latencyWindow  = 300 * time.Millisecond // averaging window of the current latency
	sparseSamples  = 16                     // a sample of this many messages has half weight

	probeInterval    = 10 * time.Second // time between baseline probes during a backlog
	probeWarmupTicks = 4                // initial updates of a probe, ignored while earlier sessions finish
	probeTicks       = 8                // length of a probe, in updates
)

// pacer limits the number of starting sessions, so that deliveries do not starve incoming mail. A session is
// starting from its admission until its claim is granted or denied. The pacer does no I/O and reads no clock.
//
// During a login storm the CPU is the bottleneck, and one session costs as much as several incoming messages. With
// 200 sessions and 16 senders, incoming mail would drop to a few percent of its normal rate. The number of running
// sessions is a poor measure of load, because sessions may spend most of their time waiting for slow links. The
// number of starting sessions is a good measure, because starting costs the same for every customer.
//
// The pacer compares the latency of storing new mail with a baseline measured while few sessions run. The limit
// falls while the latency exceeds maxSlowdown times the baseline, and otherwise rises until it has no effect. A
// slow disk increases both values, so it does not throttle sessions. Sessions always keep a minimum share, so
// neither kind of work starves the other.
//
// Claims may be granted quickly while the senders wait for the CPU, which would let running sessions pile up. While
// storing is slow, the pacer therefore also admits only one session per messagesPerAdmission messages.
//
// The baseline depends on the senders and the disk, so during a storm it is probed by briefly lowering the limit to
// its minimum. A baseline from before the storm is not enough: one measured with 64 senders is so high that 16
// senders get only a quarter of their normal rate.
type pacer struct {
	maxLimit   int     // upper bound for limit: the number of session slots
	limit      float64 // number of sessions that may be starting
	admissions int     // sessions that may be admitted before the next update; 0 for no limit
	minLimit   float64 // lower bound for limit

	updatedAt time.Time
	lastStats EnqueueStats
	baseline  float64 // normal enqueue latency in seconds; 0 if unknown
	latency   float64

	probeTicksLeft int // updates until the probe ends; 0 if none is running
	probedAt       time.Time
	probeStored    float64 // messages stored during the probe
	probeLatency   float64
}

func newPacer(now time.Time, maxLimit int) pacer {
	return pacer{maxLimit: maxLimit, limit: min(initialStarting, float64(maxLimit)), minLimit: minStarting, updatedAt: now}
}

// maxStarting returns the current limit on starting sessions.
func (p *pacer) maxStarting() int {
	if p.probeTicksLeft > 0 {
		return max(1, int(p.minLimit))
	}
	return max(1, int(p.limit))
}

// maxAdmissions returns how many sessions may be admitted before the next update, or 0 for no limit.
func (p *pacer) maxAdmissions() int { return p.admissions }

// nextUpdate returns the time at which update is next due.
func (p *pacer) nextUpdate() time.Time { return p.updatedAt.Add(paceInterval) }

// update adjusts the limits from the latest statistics. backlog indicates that due queues have been waiting for a
// slot.
func (p *pacer) update(now time.Time, stats EnqueueStats, backlog bool) {
	elapsed := now.Sub(p.updatedAt)
	if elapsed < paceInterval {
		return
	}
	stored, totalLatency := float64(stats.Stored-p.lastStats.Stored), (stats.TotalLatency - p.lastStats.TotalLatency).Seconds()
	p.updatedAt, p.lastStats = now, stats
	maxLimit := float64(p.maxLimit)
	p.minLimit = min(max(minStarting, totalLatency/elapsed.Seconds()/messagesPerStarting), maxLimit)
	if !backlog {
		p.probeTicksLeft = 0
	}
	p.admissions = 0
	if slow := p.latency > maxSlowdown*p.baseline; backlog && (stored > 0 && slow || stats.InFlight > 0 && stored == 0) {
		p.admissions = max(minAdmissions, int(stored/messagesPerAdmission*float64(paceInterval)/float64(elapsed)))
	}
	switch {
	case stored > 0 && backlog && p.advanceProbe(now, stored, totalLatency):
		return
	case stored > 0:
		p.observe(totalLatency/stored, elapsed, stored/(stored+sparseSamples), backlog)
		if p.latency <= maxSlowdown*p.baseline {
			p.limit = 1.1*p.limit + 0.2
		} else {
			p.limit *= 0.75
		}
	case stats.InFlight > 0: // storing has stalled: no message finished in this interval
		p.limit *= 0.75
	default:
		p.probeTicksLeft, p.limit = 0, 1.5*p.limit+1
	}
	p.limit = min(max(p.limit, p.minLimit), maxLimit)
}

// advanceProbe continues the baseline probe, or starts one if it is due. It reports whether this update belongs to
// a probe.
func (p *pacer) advanceProbe(now time.Time, stored, totalLatency float64) bool {
	if p.probeTicksLeft == 0 {
		if p.baseline != 0 && !p.probedAt.IsZero() && now.Sub(p.probedAt) < probeInterval {
			return false
		}
		p.probeTicksLeft, p.probedAt, p.probeStored, p.probeLatency = probeTicks, now, 0, 0
		return true
	}
	if p.probeTicksLeft--; p.probeTicksLeft < probeTicks-probeWarmupTicks {
		p.probeStored += stored
		p.probeLatency += totalLatency
	}
	if p.probeTicksLeft == 0 && p.probeStored > 0 {
		latency := p.probeLatency / p.probeStored
		if p.baseline > 0 { // a brief disk stall must not become the baseline
			latency = min(latency, 2*p.baseline)
		}
		p.baseline = latency
	}
	return true
}

// observe adds the mean latency over elapsed to the moving averages. The baseline is not updated during a backlog.
func (p *pacer) observe(latency float64, elapsed time.Duration, weight float64, backlog bool) {
	if p.baseline == 0 {
		p.baseline, p.latency = latency, latency
		return
	}
	p.latency += (latency - p.latency) * weight * smoothingFactor(elapsed, latencyWindow)
	if !backlog {
		p.baseline += (latency - p.baseline) * weight * smoothingFactor(elapsed, baselineWindow)
	}
}

// smoothingFactor returns the weight of a sample that covers elapsed in an exponential moving average over window.
func smoothingFactor(elapsed, window time.Duration) float64 {
	return float64(elapsed) / float64(elapsed+window)
}
