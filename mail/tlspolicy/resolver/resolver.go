// Package resolver asks how domains in the world want their mail to travel, and remembers it: keys in
// DNS (dane.go), policies on the web (mtasts.go, https.go, diskcache.go), and servers whose TLS is broken
// (fallback.go). What the answers mean is decided by package tlspolicy.
package resolver

import (
	"context"
	"crypto/x509"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/tlspolicy"
)

// Config is what an operator says of it.
type Config struct {
	AlwaysTLS   []string       // domains of servers that never get clear text
	Contact     mail.Address   // in whose name reports leave; "": there are none
	OwnNetworks []netip.Prefix // networks that may be spoken to though they are not public
}

// Deps are what a Book works with.
type Deps struct {
	Host    host.Host
	Dir     string                                                              // where what is known outlives the process; made if it is not there
	Send    func(ctx context.Context, from, to mail.Address, text []byte) error // of reports
	Roots   *x509.CertPool                                                      // as in smtpclient.Identity
	Log     *slog.Logger
	Metrics *metric.Registry
}

// Resolver is a node's. Make it with New; Run keeps it fresh.
type Resolver struct {
	deps      Deps
	https     *httpsClient
	metrics   *metrics
	config    atomic.Pointer[Config]
	fallbacks fallbackCache
	reports   reportQueue

	ctx    context.Context // of what is fetched
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu    sync.Mutex             // guards what follows; never held while anybody is asked
	cache map[string]*cacheEntry // by domain
}

var _ smtpclient.PolicyResolver = (*Resolver)(nil)

// New makes a Book, and reads what an earlier process has left.
func New(c Config, d Deps) *Resolver {
	r := &Resolver{deps: d, https: newHTTPSClient(d.Host, d.Roots), metrics: newMetrics(d.Metrics), cache: map[string]*cacheEntry{}}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.SetConfig(c)
	r.reports.rng = d.Host.Rand("reports about TLS")
	r.loadPolicies()
	r.loadStats()
	return r
}

// SetConfig takes new settings.
func (r *Resolver) SetConfig(c Config) {
	r.config.Store(&c)
	r.https.ownNetworks.Store(&c.OwnNetworks)
}

// Run refreshes policies until ctx ends.
func (r *Resolver) Run(ctx context.Context) error {
	defer r.saveStats()
	defer r.wg.Wait()
	defer r.cancel()
	t := time.NewTicker(refreshInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
			r.refresh(time.Now())
			r.sendDueReports(ctx, time.Now())
			r.saveStats()
		}
	}
}

// Resolve implements smtpclient.PolicyResolver. DANE goes first, and where there are keys no other policy is asked:
// "senders who implement MTA-STS validation MUST NOT allow MTA-STS Policy validation to override a
// failing DANE validation" (RFC 8461 section 2).
func (r *Resolver) Resolve(ctx context.Context, s tlspolicy.Server) (tlspolicy.HostPolicy, error) {
	policy, found, err := r.resolveDANE(ctx, s)
	if err != nil {
		r.metrics.connections.WithLabelValues(string(tlspolicy.KindDANE), "unknown").Inc()
	}
	if err != nil || found {
		return policy, err
	}
	if p := r.STSPolicy(ctx, s.Domain, s.Host); p != nil && p.Mode != tlspolicy.ModeNone {
		policy = tlspolicy.FromSTS(s.Domain, s.Host, p)
	} else {
		policy = tlspolicy.HostPolicy{Kind: tlspolicy.KindNone, Domain: s.Domain, ServerName: s.Host}
		if p == nil {
			_, _, policy.FetchFailure = r.CachedPolicy(s.Domain)
		}
	}
	policy.MXValidated = policy.MXValidated || s.MXSigned
	policy.AlwaysTLS = tlspolicy.InDomains(s.Host, r.config.Load().AlwaysTLS)
	policy.CleartextReason = r.fallbacks.reason(s.Domain, s.Host, time.Now())
	return policy, nil
}

// RecordSession implements smtpclient.PolicyResolver.
func (r *Resolver) RecordSession(s tlspolicy.SessionResult) {
	r.metrics.countSession(&s)
	if !s.NoReport {
		r.reports.add(&s, time.Now())
	}
	if s.Failure == nil {
		return
	}
	if s.Cleartext && s.Policy.CleartextReason == "" && s.Failure.Result != tlspolicy.NoStartTLS {
		r.fallbacks.add(s.Server.Domain, s.Server.Host, s.Failure.Text, time.Now())
		r.deps.Log.Warn("TLS with remote server failed; temporarily falling back to cleartext", "domain", s.Server.Domain, "server", s.Server.Host, "error", s.Failure.Text)
	}
}
