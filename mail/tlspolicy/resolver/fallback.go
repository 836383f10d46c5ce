package resolver

import (
	"sync"
	"time"
)

const (
	fallbackTTL  = time.Hour // how long TLS is skipped after a failure
	maxFallbacks = 10_000
)

// fallbackCache remembers servers with broken TLS, so that not every delivery repeats the failed handshakes. It is
// keyed by domain and server, so a failure for one domain does not affect another.
type fallbackCache struct {
	mu      sync.Mutex // guards entries
	entries map[[2]string]fallback
}

// fallback is a cached TLS failure.
type fallback struct {
	expires time.Time
	reason  string
}

// reason returns the text of a server's cached TLS failure, or "" if there is none.
func (c *fallbackCache) reason(domain, server string, now time.Time) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.entries[[2]string{domain, server}]; ok && now.Before(e.expires) {
		return e.reason
	}
	return ""
}

func (c *fallbackCache) add(domain, server, reason string, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil || len(c.entries) >= maxFallbacks { // a lost entry only costs another handshake
		c.entries = map[[2]string]fallback{}
	}
	c.entries[[2]string{domain, server}] = fallback{now.Add(fallbackTTL), reason}
}
