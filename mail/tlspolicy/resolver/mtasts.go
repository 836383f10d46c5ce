package resolver

import (
	"context"
	"time"

	"bsmtpd/mail/tlspolicy"
)

// Bounds of what is remembered of other domains.
const (
	maxCacheEntries  = 10_000              // policies; the one that was used least lately goes
	maxCacheBytes    = 64 << 20            // of their texts together
	minFetchInterval = 5 * time.Minute     // between two looks at a policy, whatever asks for them
	refreshAge       = 24 * time.Hour      // then a policy is fetched again, though it may hold for months
	maxIdleAge       = 60 * 24 * time.Hour // after its last mail a domain's policy is not fetched any more
	refreshInterval  = 10 * time.Minute
	maxRefreshes     = 100 // policies that are fetched at one time because of their age
)

// cacheEntry is what is known of a domain's MTA-STS.
type cacheEntry struct {
	Domain    string    `json:"domain"`
	ID        string    `json:"id"` // of DNS, when it was fetched
	Text      string    `json:"text"`
	FetchedAt time.Time `json:"fetched"` // zero: never
	LastUsed  time.Time `json:"used"`

	policy      tlspolicy.STSPolicy
	lastAttempt time.Time
	lastFailure *tlspolicy.Failure // of the last try; nil: it brought the policy
	fetchDone   chan struct{}      // closed when the fetching ends that is under way; nil: there is none
}

// isValid reports whether a policy must be obeyed. It does so until its end, whatever becomes of its
// domain's records and web server: these an attacker may take away.
func (e *cacheEntry) isValid(now time.Time) bool {
	return !e.FetchedAt.IsZero() && now.Before(e.FetchedAt.Add(e.policy.MaxAge))
}

// needsRefresh reports whether it is time to look for a newer one.
func (e *cacheEntry) needsRefresh(now time.Time) bool {
	return now.Sub(e.FetchedAt) > min(refreshAge, e.policy.MaxAge/2)
}

// STSPolicy gives the policy of a domain that a message is on its way to; nil: it has none. One that
// does not know the server may be older than the server, and is looked at again (RFC 8461 section 5.1).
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

// fetchIfNeeded decides whether a policy is fetched, and gives what to wait for; nil: nothing.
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

// startFetch begins to fetch a policy, unless that is under way or was tried a moment ago. b.mu is locked.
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

// finishFetch takes what fetching has brought. "If ... no valid policy can be retrieved ... senders
// MUST continue to use the cached one" until its end (section 5.1).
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

// evict forgets policies until the rest has room, and gives their domains. b.mu is locked.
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

// refresh looks for newer policies of those domains that still get mail, and forgets what has ended.
// A domain that gets mail once a month would otherwise lose its policy between two messages.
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

// CachedPolicy says what is remembered of a domain's policy, for people.
func (r *Resolver) CachedPolicy(domain string) (text string, fetched time.Time, failure *tlspolicy.Failure) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.cache[domain]
	if e == nil {
		return "", time.Time{}, nil
	}
	return e.Text, e.FetchedAt, e.lastFailure
}
