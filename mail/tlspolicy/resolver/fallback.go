package resolver

import (
	"sync"
	"time"
)

const (
	fallbackTTL  = time.Hour // so long nobody tries a server's broken TLS again
	maxFallbacks = 10_000
)

// fallbackCache remembers servers whose TLS is broken, so that not each message pays for finding out. It is
// about one domain's server: what it is for another one, that one's connection will tell.
type fallbackCache struct {
	mu      sync.Mutex // guards list
	entries map[[2]string]fallback
}

type fallback struct {
	expires time.Time
	reason  string
}

// reason gives what was wrong; "": nothing that is known.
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
	if c.entries == nil || len(c.entries) >= maxFallbacks { // forgetting costs a handshake
		c.entries = map[[2]string]fallback{}
	}
	c.entries[[2]string{domain, server}] = fallback{now.Add(fallbackTTL), reason}
}
