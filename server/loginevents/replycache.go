package loginevents

import (
	"net/netip"
	"sync"
	"time"
)

// Limits of replyCache. A retransmission has the same source, Identifier and Authenticator as the original request
// (RFC 5080 section 2.2.2). It is ignored while the original is in progress, and gets the cached response for
// replyTTL afterward.
const (
	replyTTL   = 30 * time.Second
	maxReplies = 16384
)

// requestKey identifies a request and its retransmissions.
type requestKey struct {
	from          netip.AddrPort
	code          byte
	identifier    byte
	authenticator [16]byte
}

// keyOf returns the key of a packet that trimPadding has accepted.
func keyOf(raw []byte, from netip.AddrPort) requestKey {
	k := requestKey{from: from, code: raw[0], identifier: raw[1]}
	copy(k.authenticator[:], raw[4:20])
	return k
}

// replyCache detects retransmissions by tracking requests that are in progress or recently answered.
type replyCache struct {
	mu       sync.Mutex            // guards the fields below; never held while blocking
	byKey    map[requestKey][]byte // the response, or nil while the request is in progress
	expiries []replyExpiry         // earliest first
}

// replyExpiry records when a cached response expires.
type replyExpiry struct {
	key     requestKey
	expires time.Time
}

func newReplyCache() *replyCache { return &replyCache{byKey: map[requestKey][]byte{}} }

// begin reports whether a request is new, in which case the caller must call end. Otherwise it returns the response
// to resend, or nil if the original is still in progress.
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

// end caches the response to a request. A nil reply removes the request, so that a retransmission is processed as
// new.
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
