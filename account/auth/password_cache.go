package auth

import (
	"crypto/hmac"
	"crypto/sha256"
	"strconv"
	"sync"
	"time"

	"bsmtpd/internal/lru"
)

// passwordCache caches the results of password checks. An entry's key is an HMAC of the client, the stored hash and
// the submitted password. The HMAC key exists only in this process, so the entries do not reveal passwords.
// Changing or removing a password invalidates its entries.
type passwordCache struct {
	hmacKey []byte
	entries *lru.Cache[cacheKey, cacheEntry]
	putMu   sync.Mutex // makes put atomic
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

func (c *passwordCache) init(key []byte) {
	c.hmacKey, c.entries = key, lru.New[cacheKey, cacheEntry](maxCacheEntries)
}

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
	entry, _ := c.entries.Get(key)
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
	c.putMu.Lock()
	defer c.putMu.Unlock()
	prev, _ := c.entries.Get(key)
	c.entries.Put(key, cacheEntry{result, external, time.Now()})
	return prev.result != result
}
