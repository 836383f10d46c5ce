package delivery

import (
	"net/netip"
	"sync"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/internal/lru"
	"bsmtpd/mail"
)

// An attacker with a mail server can attract mail from customers, such as newsletters and auto-replies, and reject
// all of it as spam. Complaints from one network therefore count only a few times a day. Complaints from large
// providers always count, because they are reliable and cannot be forged.
const (
	maxComplaintsPerNetwork = 3
	complaintWindow         = 24 * time.Hour
	complaintCacheSize      = 10_000 // entries per cache generation
)

// complaintLimiter counts each remote network's spam complaints about each customer's server.
type complaintLimiter struct {
	mu     sync.Mutex // guards counts
	counts *lru.Cache[complaintKey, *int]
}

type complaintKey struct {
	client   relay.Client
	reporter netip.Prefix
}

func newComplaintLimiter() *complaintLimiter {
	return &complaintLimiter{counts: lru.New[complaintKey, *int](complaintCacheSize)}
}

// allow records a complaint and reports whether it is within the limit.
func (c *complaintLimiter) allow(client relay.Client, reporter netip.Addr) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := complaintKey{client, mail.Network(reporter)}
	count, ok := c.counts.Get(k)
	if !ok {
		count = new(int)
		c.counts.PutFor(k, count, complaintWindow)
	}
	*count++
	return *count <= maxComplaintsPerNetwork
}
