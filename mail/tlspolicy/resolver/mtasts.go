package resolver

import (
	"context"
	"time"

	"bsmtpd/mail/tlspolicy"
)

// Limits and intervals of the MTA-STS cache.
const (
	maxCacheEntries  = 10_000              // the least recently used policy is evicted
	maxCacheBytes    = 64 << 20            // total size of the policy texts
	minFetchInterval = 5 * time.Minute     // between fetches of one policy, whatever triggers them
	refreshAge       = 24 * time.Hour      // a policy is refetched at this age, even if it is valid for months
	maxIdleAge       = 60 * 24 * time.Hour // a policy unused for this long is no longer refreshed
	refreshInterval  = 10 * time.Minute
	maxRefreshes     = 100 // background fetches started per refreshInterval
)

// cacheEntry holds a domain's cached MTA-STS policy and its fetch state.
type cacheEntry struct {
	Domain    string    `json:"domain"`
	ID        string    `json:"id"` // the TXT record's policy ID at the time of the fetch
	Text      string    `json:"text"`
	FetchedAt time.Time `json:"fetched"` // zero if no fetch has succeeded
	LastUsed  time.Time `json:"used"`

	policy      tlspolicy.STSPolicy
	lastAttempt time.Time
	lastFailure *tlspolicy.Failure // result of the last fetch; nil if it succeeded
	fetchDone   chan struct{}      // closed when the running fetch ends; nil if none is running
}

// isValid reports whether the entry has an unexpired policy. A policy applies until it expires even if the domain's
// TXT record or web server disappears, because an attacker could block them.
func (e *cacheEntry) isValid(now time.Time) bool {
	return !e.FetchedAt.IsZero() && now.Before(e.FetchedAt.Add(e.policy.MaxAge))
}

// needsRefresh reports whether the policy is old enough to be fetched again.
func (e *cacheEntry) needsRefresh(now time.Time) bool {
	return now.Sub(e.FetchedAt) > min(refreshAge, e.policy.MaxAge/2)
}

// STSPolicy returns the MTA-STS policy of a recipient domain, or nil if there is none. A cached policy that does
// not list server may be outdated, and is fetched again (RFC 8461 section 5.1).
func (r *Resolver) STSPolicy(ctx context.Context, domain, server string) *tlspolicy.STSPolicy {
	id := ""
	if records, err := r.deps.Host.DNS.TXT(ctx, "_mta-sts."+domain); err == nil {
		id = tlspolicy.ParsePolicyID(records)
	}
	if ready := r.fetchIfNeeded(domain, id, server, time.Now()); ready != nil {
		select {
		case <-ready:
		case <-ctx.Done():
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if e := r.cache[domain]; e != nil && e.isValid(time.Now()) {
		policy := e.policy
		return &policy
	}
	return nil
}

// fetchIfNeeded starts a fetch if the cached policy is missing or outdated. It returns a channel on which the
// caller must wait, or nil if there is no need to wait.
func (r *Resolver) fetchIfNeeded(domain, id, server string, now time.Time) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.cache[domain]
	if e == nil {
		if id == "" {
			return nil
		}
		e = &cacheEntry{Domain: domain}
		r.cache[domain] = e
	}
	e.LastUsed = now
	valid := e.isValid(now)
	mustWait := id != "" && (!valid || id != e.ID) || valid && e.policy.Mode != tlspolicy.ModeNone && !e.policy.MatchesMX(server)
	if mustWait || valid && e.needsRefresh(now) {
		r.startFetch(e, id, now)
	}
	if mustWait {
		return e.fetchDone
	}
	return nil
}

// startFetch fetches a policy in the background, unless a fetch is running or was started within minFetchInterval.
// r.mu must be held.
func (r *Resolver) startFetch(e *cacheEntry, id string, now time.Time) {
	if e.fetchDone != nil || now.Sub(e.lastAttempt) < minFetchInterval || r.ctx.Err() != nil {
		return
	}
	if id == "" {
		id = e.ID
	}
	ready := make(chan struct{})
	e.lastAttempt, e.fetchDone = now, ready
	r.wg.Go(func() {
		defer close(ready)
		text, err := r.https.fetchPolicy(r.ctx, e.Domain)
		if err != nil {
			r.finishFetch(e, id, text, tlspolicy.STSPolicy{}, &tlspolicy.Failure{Result: tlspolicy.PolicyFetchError, Text: err.Error()})
			return
		}
		policy, err := tlspolicy.ParseSTSPolicy(text)
		if err != nil {
			r.finishFetch(e, id, text, policy, &tlspolicy.Failure{Result: tlspolicy.PolicyInvalid, Text: err.Error()})
			return
		}
		r.finishFetch(e, id, text, policy, nil)
	})
}

// finishFetch stores the result of a fetch. After a failure, a cached policy continues to apply until it expires
// (RFC 8461 section 5.1).
func (r *Resolver) finishFetch(e *cacheEntry, id, text string, policy tlspolicy.STSPolicy, failure *tlspolicy.Failure) {
	r.metrics.countFetch(failure == nil)
	r.mu.Lock()
	e.fetchDone, e.lastFailure = nil, failure
	if failure == nil {
		e.ID, e.Text, e.policy, e.FetchedAt = id, text, policy, time.Now()
	}
	snapshot := *e
	evicted := r.evict()
	r.mu.Unlock()
	if failure != nil {
		r.deps.Log.Warn("cannot fetch MTA-STS policy; any cached policy applies until it expires", "domain", e.Domain, "holds", snapshot.isValid(time.Now()), "error", failure)
		return
	}
	r.savePolicy(&snapshot)
	r.removePolicyFiles(evicted)
}

// evict removes the least recently used policies until the cache is within its limits, and returns their domains.
// r.mu must be held.
func (r *Resolver) evict() (evicted []string) {
	for {
		bytes := 0
		var oldest *cacheEntry
		for _, e := range r.cache {
			bytes += len(e.Text)
			if e.fetchDone == nil && (oldest == nil || e.LastUsed.Before(oldest.LastUsed)) {
				oldest = e
			}
		}
		if oldest == nil || len(r.cache) <= maxCacheEntries && bytes <= maxCacheBytes {
			return evicted
		}
		delete(r.cache, oldest.Domain)
		evicted = append(evicted, oldest.Domain)
	}
}

// refresh refetches the aging policies of recently used domains and drops expired entries. Without it, a domain
// that receives mail once a month would lose its policy between messages.
func (r *Resolver) refresh(now time.Time) {
	r.mu.Lock()
	var evicted []string
	started := 0
	for domain, e := range r.cache {
		switch {
		case e.fetchDone != nil:
		case !e.isValid(now) && now.Sub(e.lastAttempt) > minFetchInterval:
			delete(r.cache, domain)
			evicted = append(evicted, domain)
		case e.isValid(now) && e.needsRefresh(now) && now.Sub(e.LastUsed) < maxIdleAge && started < maxRefreshes:
			r.startFetch(e, "", now)
			started++
		}
	}
	r.mu.Unlock()
	r.removePolicyFiles(evicted)
}

// CachedPolicy returns a domain's cached policy text, when it was fetched, and the failure of the last fetch, if
// any.
func (r *Resolver) CachedPolicy(domain string) (text string, fetched time.Time, failure *tlspolicy.Failure) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.cache[domain]
	if e == nil {
		return "", time.Time{}, nil
	}
	return e.Text, e.FetchedAt, e.lastFailure
}
