package auth

import (
	"fmt"
	"net/netip"
	"sync"
	"time"

	"bsmtpd/mail"
)

// guessLimiter rate limits password guessing with leaky buckets that drain within an hour. Each client network has
// a bucket for its wrong passwords. So does each account, to stop guessing from many addresses. While a bucket is
// full, attempts are rejected without a check until it has drained enough for one more.
//
// Neither an attacker nor a device with an old password may lock the customer out:
//   - the same wrong password counts only once (see passwordCache.put);
//   - a password cached as correct bypasses the limit on a network that the account has logged in from;
//   - on such a network, the account's bucket does not apply and the network's bucket has ten times the capacity.
type guessLimiter struct {
	onLimit func(scope, subject string)

	mu        sync.Mutex // guards the fields below
	buckets   map[string]*bucket
	lastLogin map[loginSource]time.Time // time of the latest successful login

	reserved map[string]int // attempts in progress, by bucket key
	released chan struct{}  // closed and replaced whenever an attempt ends
}

// bucket is a leaky bucket of wrong passwords.
type bucket struct {
	level     float64 // wrong passwords that had not drained by updatedAt
	updatedAt time.Time
	full      bool // the limit was reached and reported; cleared at half capacity
}

// loginSource is an account and a network that it has logged in from.
type loginSource struct {
	login   mail.Login
	network netip.Prefix
	main    bool // the login did not use a sending account, whose secret a partner may know
}

const (
	guessWindow     = time.Hour
	knownSourceTTL  = 30 * 24 * time.Hour
	limitMultiplier = 10 // capacity factor for an account's bucket and for a known network's bucket
	maxBuckets      = 50_000
	maxKnownSources = 100_000
)

func (g *guessLimiter) init(onLimit func(scope, subject string)) {
	g.onLimit, g.buckets, g.lastLogin = onLimit, map[string]*bucket{}, map[loginSource]time.Time{}
	g.reserved, g.released = map[string]int{}, make(chan struct{})
}

// clientNetwork returns the address range that one subscriber typically controls: an IPv4 address or an IPv6 /64.
func clientNetwork(a netip.Addr) netip.Prefix {
	a = a.Unmap().WithZone("")
	bits := 32
	if a.Is6() {
		bits = 64
	}
	p, _ := a.Prefix(bits) // all invalid addresses share the zero prefix
	return p
}

// capacities returns the keys and capacities of the buckets that an attempt counts against.
func (g *guessLimiter) capacities(cfg *settings, id *identity, from netip.Addr) map[string]float64 {
	for _, p := range cfg.trusted {
		if p.Contains(from.Unmap()) {
			return nil
		}
	}
	n := clientNetwork(from)
	if id.account != nil && g.isKnownSource(loginSource{id.Login, n, id.Server == ""}) {
		return map[string]float64{"address " + n.String(): float64(cfg.MaxFailures) * limitMultiplier}
	}
	out := map[string]float64{"address " + n.String(): float64(cfg.MaxFailures)}
	if id.account != nil {
		out["account "+string(id.Login)] = float64(cfg.MaxFailures) * limitMultiplier
	}
	return out
}

// isKnownSource reports whether there was a successful login from src within knownSourceTTL. The caller must hold
// g.mu.
func (g *guessLimiter) isKnownSource(src loginSource) bool {
	if last, ok := g.lastLogin[src]; ok && time.Since(last) < knownSourceTTL {
		return true
	}
	return !src.main && g.isKnownSource(loginSource{src.login, src.network, true}) // the main password counts for the sending accounts too
}

// drain lowers the level for the time since the last update.
func (b *bucket) drain(capacity float64) {
	now := time.Now()
	b.level = max(0, b.level-capacity*float64(now.Sub(b.updatedAt))/float64(guessWindow))
	b.updatedAt = now
	b.full = b.full && b.level > capacity/2
}

// RateLimitText is the start of the error text for a rate-limited login.
const RateLimitText = "too many wrong passwords"

// check returns a mail.Limit error if one of the attempt's buckets is full.
func (g *guessLimiter) check(cfg *settings, id *identity, from netip.Addr) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.checkLocked(cfg, id, from)
}

// checkLocked is like check, but the caller must hold g.mu.
func (g *guessLimiter) checkLocked(cfg *settings, id *identity, from netip.Addr) error {
	var wait time.Duration
	for key, capacity := range g.capacities(cfg, id, from) {
		if b := g.buckets[key]; b != nil {
			b.drain(capacity)
			if b.level > capacity-1 {
				wait = max(wait, time.Duration((b.level-capacity+1)/capacity*float64(guessWindow)))
			}
		}
	}
	if wait == 0 {
		return nil
	}
	return mail.Fail(mail.Limit, fmt.Sprintf(RateLimitText+"; try again in %s", max(wait, time.Second).Round(time.Second))).
		WithCode(mail.CodeTooManyWrongLogins)
}

// remaining returns how many more wrong passwords are allowed, and the wait for the next attempt after those. n is
// -1 for a trusted address.
func (g *guessLimiter) remaining(cfg *settings, id *identity, from netip.Addr) (n int, wait time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	n = -1
	for key, capacity := range g.capacities(cfg, id, from) {
		level := 0.0
		if b := g.buckets[key]; b != nil {
			b.drain(capacity)
			level = b.level
		}
		free := max(0, int(capacity-level))
		if n < 0 || free < n {
			n, wait = free, time.Duration(float64(guessWindow)/capacity)
		}
		if free == 0 {
			wait = max(wait, time.Duration((level-capacity+1)/capacity*float64(guessWindow)))
		}
	}
	return n, wait
}

// recordFailure counts a new wrong password.
func (g *guessLimiter) recordFailure(cfg *settings, id *identity, from netip.Addr) {
	var full []string
	g.mu.Lock()
	for key, capacity := range g.capacities(cfg, id, from) {
		b := g.buckets[key]
		if b == nil {
			g.evictBuckets()
			b = &bucket{updatedAt: time.Now()}
			g.buckets[key] = b
		}
		b.drain(capacity)
		if b.level++; b.level > capacity-1 && !b.full {
			b.full = true
			full = append(full, key)
		}
	}
	g.mu.Unlock()
	for _, key := range full {
		scope, subject, _ := cutLast(key, " ")
		g.onLimit(scope, subject)
	}
}

// evictBuckets shrinks the bucket table when it reaches maxBuckets. It drops drained buckets and some that are not
// full, or all buckets as a last resort. The caller must hold g.mu.
func (g *guessLimiter) evictBuckets() {
	if len(g.buckets) < maxBuckets {
		return
	}
	for key, b := range g.buckets {
		if time.Since(b.updatedAt) > guessWindow || len(g.buckets) > maxBuckets*3/4 && !b.full {
			delete(g.buckets, key)
		}
	}
	if len(g.buckets) >= maxBuckets {
		clear(g.buckets)
	}
}

// recordSuccess records the client's network as a known source for the account.
func (g *guessLimiter) recordSuccess(id *identity, from netip.Addr) {
	if id.revoked {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.lastLogin) >= maxKnownSources {
		for src, last := range g.lastLogin {
			if time.Since(last) > knownSourceTTL || len(g.lastLogin) > maxKnownSources*3/4 {
				delete(g.lastLogin, src)
			}
		}
	}
	g.lastLogin[loginSource{id.Login, clientNetwork(from), id.Server == ""}] = time.Now()
}
