package auth

import (
	"crypto/hmac"
	"crypto/sha256"
	"strconv"
	"sync"
	"time"
)

// passwordCache knows which passwords were right and which were wrong. A proof is a keyed digest of the
// client, the hash that is kept of his password, and what he said; the key dies with the process. So
// nothing in it can be turned back, and once the password is changed or removed, nothing in it counts.
type passwordCache struct {
	hmacKey []byte

	mu       sync.Mutex // guards the rest
	current  map[cacheKey]cacheEntry
	previous map[cacheKey]cacheEntry // those before; they go when young is full
}

type cacheKey [sha256.Size]byte

type checkResult uint8

const (
	resultUnknown checkResult = iota
	resultRejected
	resultAccepted
)

type cacheEntry struct {
	result   checkResult
	external bool // it was somebody else's word
	storedAt time.Time
}

const (
	maxCacheEntries  = 50_000      // of each age: some 10 MB at most
	externalCacheTTL = time.Minute // for what others have said
)

func (c *passwordCache) init(key []byte) { c.hmacKey, c.current = key, map[cacheKey]cacheEntry{} }

func (c *passwordCache) keyFor(id *identity, password string) (key cacheKey) {
	name := "?" + id.username
	if id.account != nil { // the creation time keeps a reused login from accepting a cached RADIUS password
		name = id.Client.String() + " " + strconv.FormatInt(int64(id.account.Created), 10)
	}
	h := hmac.New(sha256.New, c.hmacKey)
	for _, s := range []string{name, string(id.hash), password} {
		h.Write([]byte(s))
		h.Write([]byte{0})
	}
	return cacheKey(h.Sum(nil))
}

// get gives what is known. A right password is believed for so long; a wrong one stays wrong.
func (c *passwordCache) get(key cacheKey, ttl time.Duration) checkResult {
	c.mu.Lock()
	defer c.mu.Unlock()
	entry, ok := c.current[key]
	if !ok {
		entry = c.previous[key]
	}
	if entry.result == resultAccepted {
		if entry.external {
			ttl = min(ttl, externalCacheTTL)
		}
		if time.Since(entry.storedAt) >= ttl {
			return resultUnknown
		}
	}
	if entry.result == resultRejected && entry.external && time.Since(entry.storedAt) >= externalCacheTTL {
		return resultUnknown
	}
	return entry.result
}

// put keeps an answer; false: it was known before, so it is no new guess.
func (c *passwordCache) put(key cacheKey, result checkResult, external bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	prev := c.current[key].result
	if prev == resultUnknown {
		prev = c.previous[key].result
	}
	if len(c.current) >= maxCacheEntries {
		c.current, c.previous = map[cacheKey]cacheEntry{}, c.current
	}
	c.current[key] = cacheEntry{result, external, time.Now()}
	return prev != result
}
