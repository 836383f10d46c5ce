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
	paceInterval        = 100 * time.Millisecond // time between updates
	latencyBudget       = 8 * time.Millisecond   // mean enqueue latency that delivery may add to the baseline
	minStarting         = 2                      // lower bound for the limit on starting sessions
	messagesPerStarting = 8                      // the lower bound is at least one session per this many messages in flight
	initialStarting     = 32                     // the limit before any measurement
	baselineDecay       = 0.998                  // per update; halves the baseline in about 35 seconds
)

// pacer limits the number of starting sessions, so that deliveries do not starve incoming mail. A session is
// starting from its admission until its claim is granted or denied. The pacer does no I/O and reads no clock.
//
// During a login storm the CPU is the bottleneck, and one session costs as much as several incoming messages. The
// number of running sessions is a poor measure of load, because sessions may spend most of their time waiting for
// slow links. The number of starting sessions is a good measure, because starting costs the same for every customer.
//
// The limit falls while storing a new message takes over latencyBudget longer than the baseline, on average, and
// otherwise rises until it has no effect. It has a lower bound, so neither kind of work starves the other.
//
// The baseline is the latency that remains at the lower bound. Its cause is not delivery, but a slow disk, a distant
// quorum or the senders themselves. It starts at zero and decays, so that it is measured again from time to time.
type pacer struct {
	maxLimit int     // upper bound for limit: the number of session slots
	limit    float64 // number of sessions that may be starting
	atMin    bool    // limit is at its lower bound
	baseline time.Duration

	updatedAt time.Time
	lastStats EnqueueStats
}

func newPacer(now time.Time, maxLimit int) pacer {
	return pacer{maxLimit: maxLimit, limit: float64(min(initialStarting, maxLimit)), updatedAt: now}
}

// maxStarting returns the current limit on starting sessions.
func (p *pacer) maxStarting() int { return max(1, int(p.limit)) }

// nextUpdate returns the time at which update is next due.
func (p *pacer) nextUpdate() time.Time { return p.updatedAt.Add(paceInterval) }

// update adjusts the limit from the latest statistics. It must not be called before nextUpdate.
func (p *pacer) update(now time.Time, stats EnqueueStats) {
	elapsed := now.Sub(p.updatedAt)
	stored, totalLatency := stats.Stored-p.lastStats.Stored, stats.TotalLatency-p.lastStats.TotalLatency
	slow := stats.InFlight > 0 && p.lastStats.InFlight > 0 && elapsed > p.budget() // a stall; overridden below if a message was stored
	if stored > 0 {
		latency := totalLatency / time.Duration(stored)
		p.baseline = time.Duration(baselineDecay * float64(p.baseline))
		if p.atMin || latency < p.baseline {
			p.baseline = (p.baseline + latency) / 2
		}
		slow = latency > p.budget()
	}
	p.updatedAt, p.lastStats = now, stats
	if slow {
		p.limit *= 0.75
	} else {
		p.limit = 1.2*p.limit + 1
	}
	meanInFlight := totalLatency.Seconds() / elapsed.Seconds() // Little's law
	minLimit := max(minStarting, meanInFlight/messagesPerStarting)
	p.atMin = p.limit <= minLimit
	p.limit = min(max(p.limit, minLimit), float64(p.maxLimit))
}

// budget returns the mean enqueue latency above which delivery is throttled.
func (p *pacer) budget() time.Duration { return p.baseline + latencyBudget }
