package auth

import (
	"crypto/hmac"
	"crypto/sha256"
	"strconv"
	"sync"
	"time"
)

// passwordCache caches the results of password checks. An entry's key is an HMAC of the client, the stored hash and
// the submitted password. The HMAC key exists only in this process, so the entries do not reveal passwords.
// Changing or removing a password invalidates its entries.
type passwordCache struct {
	hmacKey []byte

	mu       sync.Mutex // guards the fields below
	current  map[cacheKey]cacheEntry
	previous map[cacheKey]cacheEntry // the older generation; dropped when current is full
}

type cacheKey [sha256.Size]byte

// checkResult is the outcome of a password check.
type checkResult uint8

const (
	resultUnknown checkResult = iota
	resultRejected
	resultAccepted
)

type cacheEntry struct {
	result   checkResult
	external bool // there was no local hash, so any answer came from RADIUS
	storedAt time.Time
}

const (
	maxCacheEntries  = 50_000      // per generation; about 10 MB at most
	externalCacheTTL = time.Minute // maximum lifetime of a RADIUS result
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

// get returns the cached result for key. An acceptance expires after ttl, and a local rejection never does.
// External results expire after at most externalCacheTTL.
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

// put caches a result. It returns false if the same result was already cached, which means that the attempt is not
// a new guess.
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
