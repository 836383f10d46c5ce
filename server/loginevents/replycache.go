package loginevents

import (
	"net/netip"
	"sync"
	"time"
)

// A retransmission has the source, Identifier and Authenticator of its request
// (RFC 5080 section 2.2.2). While the request is worked on it is ignored; for
// replyTTL afterwards it gets the same answer again.
const (
	replyTTL   = 30 * time.Second
	maxReplies = 16384
)

type requestKey struct {
	from          netip.AddrPort
	code          byte
	identifier    byte
	authenticator [16]byte
}

// keyOf takes the key from a packet that wire has let through.
func keyOf(raw []byte, from netip.AddrPort) requestKey {
	k := requestKey{from: from, code: raw[0], identifier: raw[1]}
	copy(k.authenticator[:], raw[4:20])
	return k
}

// replyCache knows the requests in flight and those just answered.
type replyCache struct {
	mu       sync.Mutex            // guards all below; nobody waits while holding it
	byKey    map[requestKey][]byte // nil: in flight
	expiries []replyExpiry         // in order of time
}

type replyExpiry struct {
	key     requestKey
	expires time.Time
}

func newReplyCache() *replyCache { return &replyCache{byKey: map[requestKey][]byte{}} }

// begin reports whether the request is new; then end must follow. Otherwise
// reply is what to send again, or nil while the first is in flight.
func (c *replyCache) begin(k requestKey) (reply []byte, isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.prune(time.Now())
	if reply, seen := c.byKey[k]; seen {
		return reply, false
	}
	c.byKey[k] = nil
	return nil, true
}

// end keeps the reply; nil: there was none, so that a retransmission is a new
// try.
func (c *replyCache) end(k requestKey, reply []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if reply == nil {
		delete(c.byKey, k)
		return
	}
	now := time.Now()
	c.byKey[k] = reply
	c.expiries = append(c.expiries, replyExpiry{k, now.Add(replyTTL)})
	c.prune(now)
}

func (c *replyCache) prune(now time.Time) {
	n := 0
	for n < len(c.expiries) && (len(c.expiries)-n > maxReplies || !now.Before(c.expiries[n].expires)) {
		delete(c.byKey, c.expiries[n].key)
		n++
	}
	c.expiries = c.expiries[n:]
}
