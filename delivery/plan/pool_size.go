package plan

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	// RefusalMemory is how long a route stays below a number of connections that its server has refused.
	RefusalMemory = 12 * time.Hour
	// unclearMemory replaces it if a brief outage may explain the refusal, unless that has happened within repeatPeriod.
	unclearMemory = 5 * time.Minute
	repeatPeriod  = 3 * 24 * time.Hour
	// banMemory replaces it if the route went silent. Routers ban for days, and another trial would renew the ban.
	banMemory = 30 * 24 * time.Hour

	minShare      = 0.2         // of the ideal gain, which further connections must reach
	sameRatio     = 1.1         // up to which two measurements count as the same
	roundMessages = 4           // for each connection, before a trial without a clear gain is judged
	recheckAfter  = time.Minute // of delivery, after which a route tries half as many connections
)

// poolSize finds the number of connections for a route: more while that helps, and half after a failure.
type poolSize struct {
	ceiling  int // the configured limit; see most
	headroom int // connections that a limit must leave to callouts
	proven   int // the number that has worked best
	limit    int // the number to use now; it exceeds proven during a trial

	refusal   spool.Concurrency // the last one, even if it has expired; Connections is unused
	isRefused bool              // it has not expired

	base, trial throughput // with proven, and with limit
	needed      int        // messages in base before the next trial
	recordedAt  mail.Time
}

// throughput is the mail that some number of connections have delivered.
type throughput struct {
	messages int
	bytes    int64
	elapsed  time.Duration
	took     time.Duration // the sum over all connections
}

func newPoolSize(a *Attempt) poolSize {
	s := poolSize{ceiling: 1, needed: 1}
	if a.Policy.CanAddConns {
		s.ceiling = a.MaxConnections
	}
	if a.CachesUsers {
		s.headroom = 1
	}
	stored := a.State.Concurrency
	if a.now < stored.RefusedUntil.Add(repeatPeriod) {
		s.refusal = stored
	}
	s.isRefused = a.now < stored.RefusedUntil
	s.settle(stored.Connections)
	return s
}

// forgetFormerRoute drops what was learned about a server that the route may no longer lead to.
func (a *Attempt) forgetFormerRoute() {
	if s := &a.pool.size; a.State.LastSuccess <= a.routeChangedAt && a.pool.lastID == 0 {
		s.refusal, s.isRefused = spool.Concurrency{}, false
		s.settle(1)
	}
}

// stored returns what the next attempt needs.
func (s *poolSize) stored() spool.Concurrency {
	c := s.refusal
	c.Connections = 0
	if s.proven > 1 {
		c.Connections = s.proven
	}
	return c
}

// most returns the number of connections that must not be exceeded.
func (s *poolSize) most() int {
	allowed := s.ceiling
	if s.isRefused {
		allowed = min(allowed, s.refusal.RefusedAbove)
	}
	return max(allowed-s.headroom, 1)
}

// settle ends any trial with n connections, whose throughput is unknown.
func (s *poolSize) settle(n int) {
	s.proven = min(max(n, 1), s.most())
	s.limit = s.proven
	s.base, s.trial = throughput{}, throughput{}
}

// lower reduces the number of connections to at most n, and postpones the next trial.
func (s *poolSize) lower(n int) {
	const maxNeeded = 1024
	s.settle(min(n, s.limit))
	s.needed = min(4*max(s.needed, s.proven), maxNeeded)
}

// refuse records that the server allows only n connections.
func (s *poolSize) refuse(n int, isClear bool, now mail.Time) {
	isRepeated := s.refusal.RefusedUntil != 0 && !s.isRefused
	memory := unclearMemory
	if isClear || isRepeated {
		memory = RefusalMemory
	}
	s.refusal = spool.Concurrency{RefusedAbove: max(n, 1), RefusedUntil: max(s.refusal.RefusedUntil, now.Add(memory))}
	s.isRefused = true
	s.settle(s.limit)
}

// record measures a message that took some time on one of several busy connections, and may change the limit.
func (s *poolSize) record(now mail.Time, size int64, took time.Duration, busy int) {
	elapsed := min(now.Sub(s.recordedAt), took) // time without mail does not count
	s.recordedAt = now
	t := &s.base
	switch {
	case busy == s.proven:
	case busy >= s.limit && s.limit > s.proven:
		t = &s.trial
	default:
		return
	}
	*t = throughput{t.messages + 1, t.bytes + size, t.elapsed + elapsed, t.took + took}
	switch {
	case s.trial.messages >= s.limit:
		s.judgeTrial()
	case s.limit > s.proven:
	case s.base.elapsed >= recheckAfter && s.proven > 1: // the line may be slower now; otherwise the next trial undoes this
		s.settle(s.proven / 2)
		s.needed = s.proven
	case s.base.messages >= s.needed:
		s.limit = min(2*s.proven, s.most())
	}
}

// judgeTrial keeps the further connections if they help. A busy server keeps the messages per second the same, and a full
// line the bytes. The other rate then varies with the size of the messages.
func (s *poolSize) judgeTrial() {
	t, base := &s.trial, &s.base
	count := float64(t.messages) / float64(max(base.messages, 1))
	speedup := float64(base.elapsed) / float64(max(t.elapsed, 1))
	messages, bytes := speedup*count, speedup*float64(t.bytes)/float64(max(base.bytes, 1))
	minGain := 1 + minShare*float64(s.limit-s.proven)/float64(s.proven)
	isSame := func(ratio float64) bool { return ratio > 1/sameRatio && ratio < sameRatio }
	isUndisturbed := isSame(float64(t.took) / float64(base.took) / count) // each message takes as long as before
	factor := 2
	switch {
	case isUndisturbed && messages >= minGain && !isSame(bytes):
		factor = 4
	case t.messages < roundMessages*s.limit:
		return
	case bytes < minGain, isSame(messages):
		s.lower(s.proven)
		return
	}
	s.proven, s.base, s.trial = s.limit, s.trial, throughput{}
	s.limit = min(factor*s.proven, s.most())
}
