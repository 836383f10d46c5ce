package session

import "time"

// pipelineSlack is how much work a connection may hold beyond that of two round trips.
const pipelineSlack = 100 * time.Millisecond

// assumedTime stands for the time per message until that is measured.
const assumedTime = 40 * time.Millisecond

// pacing measures how long a connection takes for each message. It keeps the connection from taking mail that another
// one could deliver sooner. It does no I/O or locking; pipeline.mu guards it.
type pacing struct {
	roundTrip         time.Duration
	overlapsEnvelopes bool          // the next envelope is sent before a final reply
	lastReply         time.Time     // the last final one
	mean              time.Duration // of recent results of record; 0 before the first
}

// record returns the time that an answered job has added to the connection's work. That excludes the round trips
// which a full pipeline would have hidden.
func (p *pacing) record(j *job, now time.Time) time.Duration {
	start := j.beganAt
	switch {
	case j.dataAt.IsZero(): // it was refused before that
	case j.data.Code == 0 && j.finals == nil: // BDAT
		start = j.dataAt.Add(p.roundTrip)
	case p.lastReply.IsZero() && p.overlapsEnvelopes:
		start = j.dataAt
	}
	took := max(min(now.Sub(start), now.Sub(p.lastReply)), time.Microsecond)
	p.lastReply = now
	if !j.dataAt.IsZero() {
		p.mean = movingAverage(p.mean, took)
	}
	return took
}

// depth returns how many messages the connection needs in flight to stay busy.
func (p *pacing) depth() int {
	if p.mean == 0 {
		return 2 + int(p.roundTrip/assumedTime)
	}
	return 2 + int((2*p.roundTrip+pipelineSlack)/p.mean)
}

// movingAverage adds a sample to an exponentially weighted average, which is 0 before the first.
func movingAverage(mean, sample time.Duration) time.Duration {
	if mean == 0 {
		return sample
	}
	return (3*mean + sample) / 4
}
