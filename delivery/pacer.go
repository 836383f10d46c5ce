package delivery

import "time"

// EnqueueStats counts new mail on its way into the log: how much of it was stored since
// the node began, how long all of that took together, from the proposal of a message
// until it was applied, and how many messages are on their way now.
type EnqueueStats struct {
	Stored       uint64
	TotalLatency time.Duration
	InFlight     int
}

const (
	paceInterval         = 100 * time.Millisecond // between two decisions
	minStarting          = 1                      // sessions that may always be starting
	messagesPerStarting  = 8                      // and one for each so many messages on their way
	initialStarting      = 16                     // before anything is known
	maxSlowdown          = 1.25                   // new mail may take so many times as long as usual
	messagesPerAdmission = 6                      // messages for each session that begins, while new mail is slower
	minAdmissions        = 5                      // sessions that may always begin between two decisions

	baselineWindow = 10 * time.Second       // over which what is usual is averaged while no queue waits
	latencyWindow  = 300 * time.Millisecond // over which what is now is averaged
	sparseSamples  = 16                     // messages below which an average counts less

	probeInterval    = 10 * time.Second // while queues wait
	probeWarmupTicks = 4                // decisions of a probe in which earlier sessions come to their ends
	probeTicks       = 8                // decisions of a probe
)

// pacer says how many sessions may be starting at one time, that is between being
// admitted and the answer to their claims. It is pure: no clock.
//
// In a storm of logins what is scarce is the processor, and a session costs as much
// of it as some messages that come in. 200 sessions beside 16 senders would leave
// new mail a few per cent of its speed. The number of sessions is no measure for
// that: most of their time they may wait for slow lines, which costs nothing. How
// many start at one time is one, for a session that starts costs the same wherever
// its customer is.
//
// So what is watched is how long new mail takes to be stored, compared with what is
// usual without many sessions. When it takes maxSlowdown times as long, fewer sessions
// may start, else more, up to no limit worth the name. A slow disk makes both times
// long, and so keeps nobody out. A fixed share is left to sessions whatever new mail
// does: neither starves the other.
//
// Claims may be answered fast while the senders themselves wait for the processor, and
// sessions would pile up behind their claims. So while new mail is slow, also no more
// begin than one for every messagesPerAdmission messages.
//
// What is usual changes with the senders and the disk, so in a storm it is probed:
// for a moment no more sessions start than always may. (To remember it from before
// the storm was not enough: 64 senders who filled the queues had made it so long that
// 16 others were left a quarter of their speed.)
type pacer struct {
	maxLimit   int     // more never start: the sessions that a node may have
	limit      float64 // that may be starting
	admissions int     // that may begin before the next decision; 0: no limit
	minLimit   float64 // that always may

	updatedAt time.Time // of the last decision
	lastStats EnqueueStats
	baseline  float64 // seconds that a message takes; 0: not known
	latency   float64

	probeTicksLeft int // decisions until the probe ends; 0: none is under way
	probedAt       time.Time
	probeStored    float64 // in the probe
	probeLatency   float64
}

func newPacer(now time.Time, maxLimit int) pacer {
	return pacer{maxLimit: maxLimit, limit: min(initialStarting, float64(maxLimit)), minLimit: minStarting, updatedAt: now}
}

// maxStarting is the limit in force.
func (p *pacer) maxStarting() int {
	if p.probeTicksLeft > 0 {
		return max(1, int(p.minLimit))
	}
	return max(1, int(p.limit))
}

// maxAdmissions is how many sessions may begin before the next decision; 0: no limit.
func (p *pacer) maxAdmissions() int { return p.admissions }

// nextUpdate is when decide wants to be asked again, if sessions are held back.
func (p *pacer) nextUpdate() time.Time { return p.updatedAt.Add(paceInterval) }

// update takes what is known of new mail by now. waits: queues that are due wait.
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
	case stats.InFlight > 0: // it takes longer than anybody has seen the end of
		p.limit *= 0.75
	default:
		p.probeTicksLeft, p.limit = 0, 1.5*p.limit+1
	}
	p.limit = min(max(p.limit, p.minLimit), maxLimit)
}

// advanceProbe goes on with a probe, or begins one if it is time to; true: one is under
// way.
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
		if p.baseline > 0 { // a disk that stood still for a moment is not usual
			latency = min(latency, 2*p.baseline)
		}
		p.baseline = latency
	}
	return true
}

// observe brings the averages up to date with what a message took over a time.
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

// smoothingFactor is how much a stretch of a time counts in an average over another.
func smoothingFactor(elapsed, window time.Duration) float64 {
	return float64(elapsed) / float64(elapsed+window)
}
