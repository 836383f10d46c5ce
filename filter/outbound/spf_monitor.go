package outbound

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/mail"
)

const (
	spfInitialDelay = 10 * time.Minute // after the start
	spfScanInterval = 24 * time.Hour
	spfDomainPause  = time.Second // between two domains: name servers are asked some questions for each
)

// SPFMonitorDeps are what Records work with.
type SPFMonitorDeps struct {
	Relay     relay.Reader
	Directory directory.Reader
	// RecordStatus notes what is wrong with a domain's record, and tells the customer; empty: nothing is.
	// mail.NotFound: it is known.
	RecordStatus func(ctx context.Context, login mail.Login, domain mail.Domain, advice string) error
	// DNSWatchEnabled says that dnswatch looks at these records among all others, and writes the letters; nil: it never does.
	DNSWatchEnabled func() bool
	Now             func() mail.Time
	Log             *slog.Logger
	Clustered       bool // there are other nodes: nobody is asked before Lead(true)
}

// SPFMonitor finds customers whose mail leaves here, and whose domains do not say in DNS that it may.
// Only the leader's works.
type SPFMonitor struct {
	deps     SPFMonitorDeps
	checker  *Checker
	isLeader atomic.Bool
}

// NewSPFMonitor makes them.
func (c *Checker) NewSPFMonitor(deps SPFMonitorDeps) *SPFMonitor {
	m := &SPFMonitor{deps: deps, checker: c}
	m.isLeader.Store(!deps.Clustered)
	return m
}

// SetLeader says whether this node is the one that asks.
func (m *SPFMonitor) SetLeader(on bool) { m.isLeader.Store(on) }

// isActive reports whether it is this node's turn to ask.
func (m *SPFMonitor) isActive() bool {
	return m.isLeader.Load() && (m.deps.DNSWatchEnabled == nil || !m.deps.DNSWatchEnabled())
}

// Run asks about all domains once a day, until ctx ends.
func (m *SPFMonitor) Run(ctx context.Context) error {
	wait := spfInitialDelay
	for host.Sleep(ctx, wait) == nil {
		wait = spfInitialDelay
		if m.isActive() {
			m.scan(ctx)
			wait = spfScanInterval
		}
	}
	return nil
}

// scan asks about the domains in whose names somebody has sent in this month.
func (m *SPFMonitor) scan(ctx context.Context) {
	type accountDomain struct {
		login  mail.Login
		domain mail.Domain
	}
	month := relay.MonthOf(m.deps.Now())
	var domains []accountDomain
	var err error
	for u := range m.deps.Relay.AllUsage(&err) {
		if u.Month == month && u.Domain != "" && u.Out.Messages > 0 {
			domains = append(domains, accountDomain{u.Login, u.Domain})
		}
	}
	if err != nil {
		m.deps.Log.Error("cannot list sending domains; skipping the SPF check", "error", err)
	}
	for _, o := range domains {
		if host.Sleep(ctx, spfDomainPause) != nil || !m.isActive() {
			return
		}
		m.checkDomain(ctx, o.login, o.domain)
	}
}

func (m *SPFMonitor) checkDomain(ctx context.Context, login mail.Login, domain mail.Domain) {
	sources := m.checker.deps.SourceIPs()
	if enabled, _ := m.checker.SPF(); !enabled || len(sources) == 0 {
		return
	}
	d, err := m.deps.Directory.Domain(domain)
	if err != nil || d == nil || d.Login != login {
		return
	}
	actx, cancel := context.WithTimeout(ctx, time.Minute)
	advice, ttl := m.checker.spfAdvice(actx, domain, sources[:min(len(sources), maxSPFSources)])
	cancel()
	if ttl == 0 {
		return
	}
	old, err := m.deps.Relay.SPFProblem(login, domain)
	if err == nil {
		if changed, _ := old.Diff(advice != "", m.deps.Now()); !changed {
			return
		}
		err = m.deps.RecordStatus(ctx, login, domain, advice)
	}
	switch {
	case err == nil:
		m.deps.Log.Info("SPF status of a customer domain changed", "account", login, "domain", domain, "wrong", advice)
	case mail.KindOf(err) != mail.NotFound:
		m.deps.Log.Warn("cannot record the SPF status of a customer domain; will retry tomorrow", "account", login, "domain", domain, "error", err)
	}
}
