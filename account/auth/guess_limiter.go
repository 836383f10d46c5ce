package auth

import (
	"fmt"
	"net/netip"
	"sync"
	"time"

	"bsmtpd/mail"
)

// guessLimiter makes those wait who try passwords. Each address has a bucket into which its wrong
// passwords fall, and which runs empty within an hour; so has each account, for those who try it from
// many addresses. While a bucket is full, nothing is looked at but one further try whenever there is
// room again.
//
// A customer must not be locked out by others, nor by a device of his that has an old password:
//   - the same wrong password counts once (memory.note);
//   - a password that is remembered as right is not held up where the customer has logged in before;
//   - where he has logged in before, his account's bucket does not count, and the address has ten
//     times the room.
type guessLimiter struct {
	onLimit func(scope, subject string)

	mu        sync.Mutex // guards the rest
	buckets   map[string]*bucket
	lastLogin map[loginSource]time.Time // from where an account has logged in, and when

	reserved map[string]int // attempts in progress, by bucket key
	released chan struct{}  // closed and replaced when one of them ends
}

type bucket struct {
	level     float64 // wrong passwords that have not run out
	updatedAt time.Time
	full      bool // and somebody was told
}

type loginSource struct {
	login   mail.Login
	network netip.Prefix
	main    bool // the login did not use a sending account, whose secret a partner may know
}

const (
	guessWindow     = time.Hour
	knownSourceTTL  = 30 * 24 * time.Hour
	limitMultiplier = 10 // times as many for an account, and for an address where the customer is at home
	maxBuckets      = 50_000
	maxKnownSources = 100_000
)

func (g *guessLimiter) init(onLimit func(scope, subject string)) {
	g.onLimit, g.buckets, g.lastLogin = onLimit, map[string]*bucket{}, map[loginSource]time.Time{}
	g.reserved, g.released = map[string]int{}, make(chan struct{})
}

// clientNetwork is what one customer has: an IPv4 address, or the /64 of his line.
func clientNetwork(a netip.Addr) netip.Prefix {
	a = a.Unmap().WithZone("")
	bits := 32
	if a.Is6() {
		bits = 64
	}
	p, _ := a.Prefix(bits) // of an invalid address: one that all such share
	return p
}

// capacities are the buckets that a try falls into, by key, with their room.
func (g *guessLimiter) capacities(cfg *settings, id *identity, from netip.Addr) map[string]float64 {
	for _, p := range cfg.trusted {
		if p.Contains(from.Unmap()) {
			return nil
		}
	}
	n := clientNetwork(from)
	if id.account != nil && g.isKnownSource(loginSource{id.Login, n, id.Server == ""}) {
		return map[string]float64{"address " + n.String(): float64(cfg.MaxGuesses) * limitMultiplier}
	}
	out := map[string]float64{"address " + n.String(): float64(cfg.MaxGuesses)}
	if id.account != nil {
		out["account "+string(id.Login)] = float64(cfg.MaxGuesses) * limitMultiplier
	}
	return out
}

// isKnownSource reports whether an account has logged in from there lately: g.mu is held.
func (g *guessLimiter) isKnownSource(src loginSource) bool {
	if last, ok := g.lastLogin[src]; ok && time.Since(last) < knownSourceTTL {
		return true
	}
	return !src.main && g.isKnownSource(loginSource{src.login, src.network, true}) // the main password counts for the sending accounts too
}

// drain lets a bucket run empty until now.
func (b *bucket) drain(capacity float64) {
	now := time.Now()
	b.level = max(0, b.level-capacity*float64(now.Sub(b.updatedAt))/float64(guessWindow))
	b.updatedAt = now
	b.full = b.full && b.level > capacity/2
}

// RateLimitText begins what somebody is told who has to wait.
const RateLimitText = "too many wrong passwords"

// check refuses a try while a bucket is full.
func (g *guessLimiter) check(cfg *settings, id *identity, from netip.Addr) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.checkLocked(cfg, id, from)
}

// checkLocked is may for callers that hold g.mu.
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
	return mail.Fail(mail.Limit, fmt.Sprintf(RateLimitText+"; try again in %s", max(wait, time.Second).Round(time.Second)))
}

// remaining is how many more wrong passwords are looked at, and when there is another try after them.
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

// evictBuckets forgets what has run empty, or else anybody: g.mu is held.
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

// recordSuccess notes where a customer is at home.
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
