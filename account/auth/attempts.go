package auth

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/limit"
	"bsmtpd/mail"
)

// maxAttempts limits the concurrent login attempts from one network. It leaves half of the RADIUS request slots to
// other networks.
const maxAttempts = maxRadiusRequests / 2

var errBusy = errors.New("too many concurrent logins; try again in a minute")

// withQueueTimeout bounds the time that an attempt spends in a queue.
func withQueueTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, queueTimeout, errBusy)
}

// queueError returns the temporary error to report when a context from withQueueTimeout is done.
func queueError(ctx context.Context) error {
	if errors.Is(context.Cause(ctx), errBusy) {
		return mail.Fail(mail.Limit, errBusy.Error())
	}
	return unavailable(ctx.Err())
}

// withRateLimit runs check under the wrong-password limit. check must record any failure with
// guessLimiter.recordFailure before it returns.
//
// Each attempt in progress reserves capacity for one failure. If all capacity is reserved, an attempt waits for the
// others to finish. Concurrent guesses therefore stop at the limit, and concurrent correct logins all succeed.
func (a *Authenticator) withRateLimit(ctx context.Context, cfg *settings, id *identity, from netip.Addr, check func() error) error {
	waitCtx, cancel := withQueueTimeout(ctx)
	defer cancel()
	release, err := a.attempts.acquire(waitCtx, limit.Network(from).String())
	if err != nil {
		return err
	}
	defer release()
	for {
		keys, retry, err := a.limiter.reserve(cfg, id, from)
		if err != nil {
			return err
		}
		if retry == nil {
			defer a.limiter.release(keys)
			return check()
		}
		select {
		case <-retry:
		case <-waitCtx.Done():
			return queueError(waitCtx)
		}
	}
}

// reserve takes capacity for one failure in each bucket of an attempt, and returns their keys. If other
// attempts have reserved what is left, it returns a channel that is closed when one of them ends.
func (g *guessLimiter) reserve(cfg *settings, id *identity, from netip.Addr) (keys []string, retry <-chan struct{}, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.checkLocked(cfg, id, from); err != nil {
		return nil, nil, err
	}
	for key, rate := range g.rates(cfg, id, from) {
		level := g.buckets.Level(key, rate, time.Now()) + float64(g.reserved[key])
		if rate.Wait(level) > 0 && g.reserved[key] > 0 {
			return nil, g.released, nil
		}
		keys = append(keys, key)
	}
	for _, key := range keys {
		g.reserved[key]++
	}
	return keys, nil, nil
}

// release ends a reservation and wakes the attempts that wait for one.
func (g *guessLimiter) release(keys []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, key := range keys {
		if g.reserved[key]--; g.reserved[key] == 0 {
			delete(g.reserved, key)
		}
	}
	close(g.released)
	g.released = make(chan struct{})
}

// isExempt reports whether a login bypasses the wrong-password limit because its password is cached as correct and
// the account has logged in from that network before. A rate-limited attacker on that network could otherwise test
// any number of passwords against the cache. Uncached passwords therefore fill a separate, much larger bucket, and
// the exemption ends when it is full.
func (g *guessLimiter) isExempt(cfg *settings, id *identity, from netip.Addr, cached bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	network := limit.Network(from)
	if id.account == nil || !g.isKnownSource(loginSource{id.Login, network, id.Server == ""}) {
		return false
	}
	key := "remembered " + string(id.Login) + " " + network.String()
	rate := guessRate(cfg, limitMultiplier*limitMultiplier)
	level := g.buckets.Level(key, rate, time.Now())
	if !cached {
		g.buckets.Add(key, min(1, float64(rate.Burst)-level), rate, time.Now()) // the bucket stays full, but does not overflow
	}
	return cached && rate.Wait(level) == 0
}

// acquireClientHashSlot waits for a slot in which to hash the password of id. One network never gets all slots, so
// that it cannot delay the others. Nor does an account with an imported hash, which may take seconds to verify.
func (a *Authenticator) acquireClientHashSlot(ctx context.Context, id *identity, from netip.Addr) (free func(), err error) {
	waitCtx, cancel := withQueueTimeout(ctx)
	defer cancel()
	keys := []string{"address " + limit.Network(from).String()}
	if !id.hash.IsCurrent() {
		keys = append(keys, "account "+string(id.Login))
	}
	var releases []func()
	free = func() {
		for _, release := range releases {
			release()
		}
	}
	for _, key := range keys {
		release, err := a.hashShares.acquire(waitCtx, key)
		if err != nil {
			free()
			return nil, err
		}
		releases = append(releases, release)
	}
	release, err := a.acquireHashSlot(ctx)
	if err != nil {
		free()
		return nil, err
	}
	releases = append(releases, release)
	return free, nil
}

// CheckCode runs check, which verifies a second-factor code, under the wrong-password limit. An error of kind
// mail.Denied counts as a wrong password. login is an account's login, or "person/NAME" for a portal user.
func (a *Authenticator) CheckCode(ctx context.Context, login mail.Login, from netip.Addr, check func() error) error {
	cfg, id := a.settings.Load(), &identity{Login: login, account: &directory.Account{Login: login}}
	return a.withRateLimit(ctx, cfg, id, from, func() error {
		err := check()
		if mail.KindOf(err) == mail.Denied {
			a.limiter.recordFailure(cfg, id, from)
		}
		return err
	})
}
