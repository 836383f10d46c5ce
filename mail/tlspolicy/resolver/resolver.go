// Package resolver fetches and caches the TLS policies of remote domains. A Resolver looks up DANE records
// (dane.go) and MTA-STS policies (mtasts.go, https.go, diskcache.go), remembers servers with broken TLS,
// and sends TLS reports (reports.go). Package tlspolicy interprets the policies.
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
	"bsmtpd/internal/lru"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/tlspolicy"
)

const (
	fallbackTTL  = time.Hour // how long TLS is skipped after a failure
	maxFallbacks = 5000      // per cache generation; a lost entry only costs another handshake
)

// Config holds the operator's settings for a Resolver.
type Config struct {
	AlwaysTLS   []string       // MX hosts in these domains always require TLS
	Contact     mail.Address   // sender of TLS reports; empty disables them
	OwnNetworks []netip.Prefix // non-public networks that may be contacted
}

// Deps holds the dependencies of a Resolver.
type Deps struct {
	Host    host.Host
	Dir     string                                                              // directory for persistent state; created if missing
	Send    func(ctx context.Context, from, to mail.Address, text []byte) error // enqueues a report email
	Roots   *x509.CertPool                                                      // as in smtpclient.Identity
	Log     *slog.Logger
	Metrics *metric.Registry
}

// Resolver provides TLS policies for outbound mail and sends TLS reports. Each node has one. Create it with New and
// call Run for its background work.
type Resolver struct {
	deps    Deps
	https   *httpsClient
	metrics *metrics
	config  atomic.Pointer[Config]
	// fallbacks holds the text of the TLS failure of servers with broken TLS, so that not every delivery repeats the
	// failed handshakes. It is keyed by domain and server, so a failure for one domain does not affect another.
	fallbacks *lru.Cache[[2]string, string]

	reports reportQueue

	ctx    context.Context // context of the policy fetches
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu    sync.Mutex             // guards cache; never held during network I/O
	cache map[string]*cacheEntry // by domain
}

var _ smtpclient.PolicyResolver = (*Resolver)(nil)

// New returns a Resolver with the policies and statistics that were saved in d.Dir.
func New(c Config, d Deps) *Resolver {
	r := &Resolver{deps: d, https: newHTTPSClient(d.Host, d.Roots), metrics: newMetrics(d.Metrics), cache: map[string]*cacheEntry{},
		fallbacks: lru.New[[2]string, string](maxFallbacks)}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.SetConfig(c)
	r.reports.rng = d.Host.Rand("reports about TLS")
	r.loadPolicies()
	r.loadStats()
	return r
}

// SetConfig replaces the settings.
func (r *Resolver) SetConfig(c Config) {
	r.config.Store(&c)
	r.https.ownNetworks.Store(&c.OwnNetworks)
}

// Run periodically refreshes policies, sends due reports and saves the statistics, until ctx is done.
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

// Resolve implements smtpclient.PolicyResolver. If the server has usable TLSA records, MTA-STS is not consulted:
// "senders who implement MTA-STS validation MUST NOT allow MTA-STS Policy validation to override a failing DANE
// validation" (RFC 8461 section 2). Unusable records validate nothing. They only require TLS (RFC 7672 section 2.2),
// in addition to any MTA-STS policy.
func (r *Resolver) Resolve(ctx context.Context, s tlspolicy.MXHost) (tlspolicy.HostPolicy, error) {
	policy, found, err := r.resolveDANE(ctx, s)
	if err != nil {
		r.metrics.connections.WithLabelValues(string(tlspolicy.KindDANE), "unknown").Inc()
	}
	if err != nil || len(policy.TLSA) > 0 {
		return policy, err
	}
	if p := r.STSPolicy(ctx, s.Domain, s.Host); p != nil && p.Mode != tlspolicy.ModeNone {
		policy = tlspolicy.FromSTS(s.Domain, s.Host, p)
		policy.UnusableTLSA = found
	} else if found {
		return policy, nil
	} else {
		policy = tlspolicy.HostPolicy{Kind: tlspolicy.KindNone, Domain: s.Domain, ServerName: s.Host}
		if p == nil {
			_, _, policy.FetchFailure = r.CachedPolicy(s.Domain)
		}
	}
	policy.MXValidated = policy.MXValidated || s.MXSigned
	policy.AlwaysTLS = tlspolicy.InDomains(s.Host, r.config.Load().AlwaysTLS)
	policy.CleartextReason, _ = r.fallbacks.Get([2]string{s.Domain, s.Host})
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
		r.fallbacks.PutFor([2]string{s.Server.Domain, s.Server.Host}, s.Failure.Text, fallbackTTL)
		r.deps.Log.Warn("TLS with remote server failed; temporarily falling back to cleartext", "domain", s.Server.Domain, "server", s.Server.Host, "error", s.Failure.Text)
	}
}
