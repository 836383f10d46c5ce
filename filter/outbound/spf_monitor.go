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
	spfInitialDelay = 10 * time.Minute // after startup
	spfScanInterval = 24 * time.Hour
	spfDomainPause  = time.Second // between domains, each of which needs several DNS queries
)

// SPFMonitorDeps holds the dependencies of an SPFMonitor.
type SPFMonitorDeps struct {
	Relay     relay.Reader
	Directory directory.Reader
	// RecordStatus stores a domain's SPF status and notifies the customer. advice is empty if the record is
	// correct. It fails with mail.NotFound if the status is unchanged.
	RecordStatus func(ctx context.Context, login mail.Login, domain mail.Domain, advice string) error
	// DNSWatchEnabled reports whether dnswatch checks the SPF records and sends the notices instead. It may be nil.
	DNSWatchEnabled func() bool
	Now             func() mail.Time
	Log             *slog.Logger
	Clustered       bool // if set, the monitor is idle until SetLeader(true)
}

// SPFMonitor finds customer domains that send mail through this server but whose SPF records do not authorize it.
// It is active only on the leader.
type SPFMonitor struct {
	deps     SPFMonitorDeps
	checker  *Checker
	isLeader atomic.Bool
}

// NewSPFMonitor returns an SPFMonitor that uses c's settings and source IPs.
func (c *Checker) NewSPFMonitor(deps SPFMonitorDeps) *SPFMonitor {
	m := &SPFMonitor{deps: deps, checker: c}
	m.isLeader.Store(!deps.Clustered)
	return m
}

// SetLeader sets whether this node is the leader and therefore runs the checks.
func (m *SPFMonitor) SetLeader(on bool) { m.isLeader.Store(on) }

// isActive reports whether this node should run the checks now.
func (m *SPFMonitor) isActive() bool {
	return m.isLeader.Load() && (m.deps.DNSWatchEnabled == nil || !m.deps.DNSWatchEnabled())
}

// Run checks all sending domains once a day until ctx is done.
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

// scan checks the domains from which mail was sent this month.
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
	if err != nil || d == nil || d.Login != login || m.deps.Directory.IsFrozen(login) {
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
