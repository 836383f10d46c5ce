package delivery

import (
	"net/netip"
	"sync"
	"time"

	"bsmtpd/account/relay"
)

// Whoever has a mail server can make customers write to him, by their newsletters and answering
// machines, and call all of it spam. So the word of one network counts a few times a day. That of the
// large receivers counts each time: they know what they say, and nobody speaks for them.
const (
	maxComplaintsPerNetwork = 3
	complaintWindow         = 24 * time.Hour
	complaintCacheSize      = 10_000 // that are remembered, twice
)

// complaintLimiter counts what each network holds against each customer's server.
type complaintLimiter struct {
	mu     sync.Mutex // guards what follows
	counts genCache[complaintKey, *complaintCount]
}

type complaintKey struct {
	client   relay.Client
	reporter netip.Prefix
}

type complaintCount struct {
	since time.Time
	count int
}

func newComplaintLimiter() *complaintLimiter {
	return &complaintLimiter{counts: newGenCache[complaintKey, *complaintCount](complaintCacheSize)}
}

// Allow notes one more, and reports whether it counts.
func (c *complaintLimiter) Allow(client relay.Client, reporter netip.Addr, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := complaintKey{client, networkPrefix(reporter)}
	e, ok := c.counts.get(k)
	if !ok || now.Sub(e.since) >= complaintWindow {
		e = &complaintCount{since: now}
		c.counts.put(k, e)
	}
	e.count++
	return e.count <= maxComplaintsPerNetwork
}
