package api

import (
	"errors"
	"fmt"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/internal/limit"
)

// RateLimits are the request rates of authenticated callers, under the key api.rate_limit.
type RateLimits struct {
	Customer  int `key:"customer" default:"1200" reload:"yes" doc:"Limit shared by all tokens and sessions of an account. The users of its per-address quarantines and emergency inboxes share a separate limit of the same size."`
	Partner   int `key:"partner" default:"6000" reload:"yes" doc:"Limit shared by all sessions of a partner, across all of the partner's customers."`
	Operator  int `key:"operator" default:"0" reload:"yes" doc:"Limit for each staff user and for each token that is not restricted to an account, except tokens with scope login."`
	LoginHook int `key:"login_hook" default:"0" reload:"yes" doc:"Limit for each token with scope login that is not restricted to an account."`
}

const maxRateLimit = 10_000_000 // requests per minute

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

// rateKey identifies a principal's bucket, which holds one minute's requests. A changed limit starts a new bucket.
type rateKey struct {
	principal
	perMinute int
}

// chargeRequest counts one request and returns 0. If p has reached its limit, it counts nothing and returns the time
// until the next request is allowed.
func (s *Server) chargeRequest(p principal, perMinute int) time.Duration {
	if perMinute == 0 {
		return 0
	}
	return s.rates.Take(rateKey{p, perMinute}, limit.Rate{Burst: perMinute, Window: time.Minute}, time.Now())
}
