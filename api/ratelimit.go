package api

import (
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"bsmtpd/api/endpoint"
)

// RateLimits are the request rates of authenticated callers, under the key api.rate_limit.
type RateLimits struct {
	Customer  int `key:"customer" default:"1200" reload:"yes" doc:"Limit shared by all tokens and sessions of an account. The users of its per-address quarantines and emergency inboxes share a separate limit of the same size."`
	Partner   int `key:"partner" default:"6000" reload:"yes" doc:"Limit shared by all sessions of a partner, across all of the partner's customers."`
	Operator  int `key:"operator" default:"0" reload:"yes" doc:"Limit for each staff user and for each token that is not restricted to an account, except tokens with scope login."`
	LoginHook int `key:"login_hook" default:"0" reload:"yes" doc:"Limit for each token with scope login that is not restricted to an account."`
}

const (
	maxRateLimit   = 10_000_000 // requests per minute
	maxRateBuckets = 100_000    // callers that were active within the last two minutes
)

// callerClass selects a caller's rate limit. Its value is the key in RateLimits.
type callerClass string

const (
	classCustomer  callerClass = "customer"
	classPartner   callerClass = "partner"
	classOperator  callerClass = "operator"
	classLoginHook callerClass = "login_hook"
)

// forClass returns the requests per minute of a class; 0 is no limit.
func (l RateLimits) forClass(class callerClass) int {
	switch class {
	case classCustomer:
		return l.Customer
	case classPartner:
		return l.Partner
	case classLoginHook:
		return l.LoginHook
	}
	return l.Operator
}

func (l RateLimits) check() error {
	var errs []error
	for _, class := range []callerClass{classCustomer, classPartner, classOperator, classLoginHook} {
		if n := l.forClass(class); n < 0 || n > maxRateLimit {
			errs = append(errs, fmt.Errorf("rate_limit.%s: %d is not allowed; use 1 to %d requests per minute, or 0 for no limit", class, n, maxRateLimit))
		}
	}
	return errors.Join(errs...)
}

// principal is the party that a request is charged to. It does not depend on which of the party's
// tokens or sessions was used.
type principal struct {
	class   callerClass
	name    string
	readers bool // users of one address's quarantine or emergency inbox, who must not use up the customer's limit
}

// principalOf returns the principal for a caller. It must be called before actOnBehalf changes the caller's
// account.
func principalOf(c endpoint.Caller) principal {
	switch {
	case c.Partner != "":
		return principal{class: classPartner, name: c.Partner}
	case c.Account != "":
		isReader := c.Scope == endpoint.ScopeQuarantine || c.Scope == endpoint.ScopeInbox
		return principal{class: classCustomer, name: string(c.Account), readers: isReader}
	case c.Scope == endpoint.ScopeLogin:
		return principal{class: classLoginHook, name: c.Name}
	}
	return principal{class: classOperator, name: c.Name}
}

// rateLimiter keeps a token bucket for each principal. A bucket holds one minute's requests.
// The zero value is ready for use.
type rateLimiter struct {
	mu       sync.Mutex // guards the fields below
	buckets  map[principal]*rate.Limiter
	prunedAt time.Time
}

// take charges one request and returns 0. If the bucket is empty, it charges nothing and returns
// the time until the next request is allowed.
func (l *rateLimiter) take(p principal, perMinute int, now time.Time) time.Duration {
	if perMinute == 0 {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.prunedAt) >= time.Minute {
		l.prunedAt = now
		maps.DeleteFunc(l.buckets, func(_ principal, b *rate.Limiter) bool { return b.TokensAt(now) >= float64(b.Burst()) })
	}
	b := l.buckets[p]
	if b == nil && len(l.buckets) >= maxRateBuckets {
		return 0 // a full table must not lock out further customers
	}
	if b == nil || b.Burst() != perMinute {
		if l.buckets == nil {
			l.buckets = map[principal]*rate.Limiter{}
		}
		b = rate.NewLimiter(rate.Limit(perMinute)/60, perMinute)
		l.buckets[p] = b
	}
	reservation := b.ReserveN(now, 1)
	wait := reservation.DelayFrom(now)
	if wait > 0 {
		reservation.CancelAt(now)
	}
	return wait
}
