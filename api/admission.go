package api

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/forwarded"
	"bsmtpd/internal/limit"
	"bsmtpd/mail"
)

// This file decides which requests on TCP are served, and which connections are protected from
// eviction when all slots are taken (doc/design/api.md).

// chargedKey holds an *atomic.Bool that is true once the HTTP request has passed the rate limit.
// The API calls of a portal page inherit it, so a page counts once and is never rejected halfway.
type chargedKey struct{}

// trackClient prepares each request on TCP for admitRequest. It also counts a reverse proxy's
// connection as one of the client that it carries, so that this client's unfinished requests are
// evicted before those of the proxy's other clients.
func (s *Server) trackClient(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, addr := connOf(r), s.clientAddr(r); c != nil && addr.IsValid() {
			c.slot.SetNetwork(limit.Network(addr))
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), chargedKey{}, new(atomic.Bool))))
	})
}

// clientAddr returns the address of a request's client, which may be behind a trusted proxy.
func (s *Server) clientAddr(r *http.Request) netip.Addr {
	var proxies []netip.Prefix
	if s.deps.Proxies != nil {
		proxies = s.deps.Proxies()
	}
	addr, _ := forwarded.Client(r, proxies)
	return addr
}

// admitRequest applies the rate limit to an authenticated request, and protects its connection
// until release is called. If ok is false, it has replied with 429.
func (s *Server) admitRequest(w http.ResponseWriter, r *http.Request, c endpoint.Caller) (release func(), ok bool) {
	p, cfg := principalOf(c), s.config()
	charged, _ := r.Context().Value(chargedKey{}).(*atomic.Bool)
	if charged == nil {
		charged = new(atomic.Bool)
	}
	logout := r.Method == http.MethodDelete && r.URL.Path == wire.Prefix+"/me" && c.Session != nil
	if !charged.Load() && !logout {
		perMinute := cfg.RateLimit.forClass(p.class)
		if wait := s.chargeRequest(p, perMinute); wait > 0 {
			s.metrics.rateLimited.WithLabelValues(string(p.class)).Inc()
			writeRateLimited(w, p.class, perMinute, wait)
			return nil, false
		}
		charged.Store(true)
	}
	conn := connOf(r)
	switch {
	case conn == nil:
	case p.class == classOperator || p.class == classLoginHook:
		return conn.slot.MarkBusy(), true
	case s.shares.acquire(p, cfg.MaxConnections):
		done := conn.slot.MarkBusy()
		return func() { done(); s.shares.release(p) }, true
	}
	return func() {}, true
}

func writeRateLimited(w http.ResponseWriter, class callerClass, perMinute int, wait time.Duration) {
	seconds := int((wait + time.Second - 1) / time.Second)
	w.Header().Set("Retry-After", strconv.Itoa(seconds))
	endpoint.SendProblem(w, wire.Problem{
		Title: http.StatusText(http.StatusTooManyRequests), Status: http.StatusTooManyRequests,
		Kind: mail.Limit.String(), Code: mail.CodeRateLimited, RetryAfter: seconds,
		Detail: fmt.Sprintf("rate limit of %d requests per minute exceeded (api.rate_limit.%s); retry in %d s", perMinute, class, seconds),
	})
}

// Customers' and partners' requests protect at most these parts of api.max_connections.
const (
	maxEighthsPerPrincipal = 1
	maxEighthsTotal        = 6
)

// slotShares counts the requests of customers and partners that protect their connections. A
// request beyond the share is still served, but its connection can be evicted. The zero value is
// ready for use.
type slotShares struct {
	mu    sync.Mutex // guards the fields below
	total int
	held  map[principal]int // at most total entries
}

// acquire reports whether a principal may protect one more of the listener's slots.
func (s *slotShares) acquire(p principal, slots int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held[p] >= max(slots*maxEighthsPerPrincipal/8, 1) || s.total >= slots*maxEighthsTotal/8 {
		return false
	}
	if s.held == nil {
		s.held = map[principal]int{}
	}
	s.held[p]++
	s.total++
	return true
}

func (s *slotShares) release(p principal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total--
	if s.held[p]--; s.held[p] == 0 {
		delete(s.held, p)
	}
}
