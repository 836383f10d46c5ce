package auth

import (
	"net/netip"
	"strings"
	"sync"
	"time"

	"bsmtpd/internal/limit"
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
	buckets   limit.Buckets[string]
	lastLogin map[loginSource]time.Time // time of the latest successful login

	reserved map[string]int // attempts in progress, by bucket key
	released chan struct{}  // closed and replaced whenever an attempt ends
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
	maxKnownSources = 100_000
)

func (g *guessLimiter) init(onLimit func(scope, subject string)) {
	g.onLimit, g.lastLogin = onLimit, map[loginSource]time.Time{}
	g.reserved, g.released = map[string]int{}, make(chan struct{})
}

// guessRate returns the rate of a bucket whose capacity is a multiple of max_failures.
func guessRate(cfg *settings, multiple int) limit.Rate {
	return limit.Rate{Burst: cfg.MaxFailures * multiple, Window: guessWindow}
}

// rates returns the keys and rates of the buckets that an attempt counts against.
func (g *guessLimiter) rates(cfg *settings, id *identity, from netip.Addr) map[string]limit.Rate {
	for _, p := range cfg.trusted {
		if p.Contains(from.Unmap()) {
			return nil
		}
	}
	n := limit.Network(from)
	if id.account != nil && g.isKnownSource(loginSource{id.Login, n, id.Server == ""}) {
		return map[string]limit.Rate{"address " + n.String(): guessRate(cfg, limitMultiplier)}
	}
	out := map[string]limit.Rate{"address " + n.String(): guessRate(cfg, 1)}
	if id.account != nil {
		out["account "+string(id.Login)] = guessRate(cfg, limitMultiplier)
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
	for key, rate := range g.rates(cfg, id, from) {
		wait = max(wait, rate.Wait(g.buckets.Level(key, rate, time.Now())))
	}
	if wait == 0 {
		return nil
	}
	return mail.Failf(mail.Limit, RateLimitText+"; try again in %s", max(wait, time.Second).Round(time.Second)).
		WithCode(mail.CodeTooManyWrongLogins)
}

// remaining returns how many more wrong passwords are allowed, and the wait for the next attempt after those. n is
// -1 for a trusted address.
func (g *guessLimiter) remaining(cfg *settings, id *identity, from netip.Addr) (n int, wait time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	n = -1
	for key, rate := range g.rates(cfg, id, from) {
		level := g.buckets.Level(key, rate, time.Now())
		free := max(0, int(float64(rate.Burst)-level))
		if n < 0 || free < n {
			n, wait = free, rate.Window/time.Duration(rate.Burst)
		}
		wait = max(wait, rate.Wait(level))
	}
	return n, wait
}

// recordFailure counts a new wrong password.
func (g *guessLimiter) recordFailure(cfg *settings, id *identity, from netip.Addr) {
	var full []string
	g.mu.Lock()
	for key, rate := range g.rates(cfg, id, from) {
		if g.buckets.Add(key, 1, rate, time.Now()) {
			full = append(full, key)
		}
	}
	g.mu.Unlock()
	for _, key := range full {
		scope, subject, _ := strings.CutLast(key, " ")
		g.onLimit(scope, subject)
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
	g.lastLogin[loginSource{id.Login, limit.Network(from), id.Server == ""}] = time.Now()
}
