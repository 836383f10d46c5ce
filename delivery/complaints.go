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
	mostComplaints = 3
	complaintLife  = 24 * time.Hour
	maxComplaints  = 10_000 // that are remembered, twice
)

// complaints counts what each network holds against each customer's server.
type complaints struct {
	mu   sync.Mutex // guards what follows
	seen recent[complaint, *complained]
}

type complaint struct {
	about relay.Client
	by    netip.Prefix
}

type complained struct {
	since time.Time
	times int
}

func newComplaints() *complaints {
	return &complaints{seen: newRecent[complaint, *complained](maxComplaints)}
}

// Counts notes one more, and reports whether it counts.
func (c *complaints) Counts(about relay.Client, by netip.Addr, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := complaint{about, network(by)}
	e, ok := c.seen.get(k)
	if !ok || now.Sub(e.since) >= complaintLife {
		e = &complained{since: now}
		c.seen.put(k, e)
	}
	e.times++
	return e.times <= mostComplaints
}
