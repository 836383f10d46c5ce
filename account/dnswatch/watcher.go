// Package dnswatch monitors the DNS records of customer domains and notifies customers of problems. Its main type
// is [Watcher].
//
// The leader runs two loops concurrently. The scan checks all domains and stores changes (scan.go). The follow-up
// loop rechecks the domains that have a status record and sends their notices (followup.go). A notice is always
// based on a fresh check. Package account/dnswatch/findings decides what follows from a check.
package dnswatch

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

type metrics struct {
	checks, notices *prometheus.CounterVec
	domains         *prometheus.GaugeVec
	held            prometheus.Gauge
}

func newMetrics(r *metric.Registry) metrics {
	return metrics{
		checks: r.CounterVecWithValues("dns_checks_total", "DNS checks of customer domains, by result: right, wrong or unknown.", "result", "right", "wrong", "unknown"),
		notices: r.CounterVecWithValues("dns_notifications_total", "DNS notifications to customers, by kind: change, reminder, mended (fixed) or removal.", "kind",
			string(findings.NoticeChange), string(findings.NoticeReminder), string(findings.NoticeFixed), string(findings.NoticeRemoval)),
		domains: r.GaugeVec("dns_domains", "Domains whose DNS is not verified as correct, by state: wrong, doubted (unconfirmed) or unknown. Reported by the leader only.", "state"),
		held:    r.Gauge("dns_notifications_held", "DNS notifications held for operator review because the daily limit was exceeded. Reported by the leader only."),
	}
}

// Store commits the Watcher's commands. It returns mail.Conflict if another writer changed the record first.
type Store interface {
	command.Proposer
	// RecordDNSCheck atomically stores the status and queues the notice.
	RecordDNSCheck(ctx context.Context, c findings.Update, envelope spool.Enqueue, body []byte) (spool.EnqueueResult, error)
}

// Deps holds the dependencies of a Watcher.
type Deps struct {
	Findings  findings.Reader
	Directory directory.Reader
	Relay     relay.Reader
	Store     Store
	DNS       host.DNS // supplies the resolvers if Config.Resolvers is empty
	// SPF returns whether SPF records are checked, and the name of the provider's record that customers include.
	SPF func() (enabled bool, include mail.Domain)
	// Sources returns the source IPs of outbound mail. complete is false if some node has not reported its
	// addresses.
	Sources func(context.Context) (addrs []netip.Addr, complete bool)
	// ComposeNotice returns the envelope and body of a notice. The envelope has no Targets if there is no
	// recipient.
	ComposeNotice   func(findings.Notice) (spool.Enqueue, []byte, error)
	Now             func() mail.Time
	Log             *slog.Logger
	Metrics         *metric.Registry
	StartAsFollower bool // set in a cluster; monitoring waits for SetLeader(true)
}

// Watcher monitors the DNS records of customer domains. Background checks run only on the leader, but CheckDomain
// works on every node.
type Watcher struct {
	deps        Deps
	metrics     metrics
	isLeader    atomic.Bool
	settings    atomic.Pointer[settings]
	env         atomic.Pointer[environment] // the most recently built environment
	holdWarning atomic.Pointer[string]      // warning about held notices; nil if none are held
}

// settings holds the values that a configuration reload replaces.
type settings struct {
	Config
	mxHosts []string // required MX hosts, most preferred first
}

// New returns a Watcher. mxHosts is the api.mx_hosts setting.
func New(c Config, mxHosts []string, d Deps) *Watcher {
	w := &Watcher{deps: d, metrics: newMetrics(d.Metrics)}
	w.isLeader.Store(!d.StartAsFollower)
	w.SetConfig(c, mxHosts)
	return w
}

// SetConfig applies a new configuration.
func (w *Watcher) SetConfig(c Config, mxHosts []string) {
	cfg := &settings{Config: c}
	for _, h := range mxHosts {
		if h = normalizeHost(h); !slices.Contains(cfg.mxHosts, h) {
			cfg.mxHosts = append(cfg.mxHosts, h)
		}
	}
	w.settings.Store(cfg)
}

// SetLeader sets whether this node is the leader, which runs the background checks.
func (w *Watcher) SetLeader(isLeader bool) { w.isLeader.Store(isLeader) }

// NoticeSettings returns this node's current recheck and notice settings.
func (w *Watcher) NoticeSettings() findings.Settings {
	cfg := w.settings.Load()
	return findings.Settings{RecheckAfter: cfg.RecheckInterval, RemindAfter: cfg.RemindAfter, GracePeriod: cfg.Grace, DailyLimit: cfg.MaxDailyNotices}
}

// DisabledReason returns why monitoring is disabled, or "" if it is enabled.
func (w *Watcher) DisabledReason() string {
	switch cfg := w.settings.Load(); {
	case !cfg.Enabled:
		return "dnswatch.enabled is false"
	case len(cfg.mxHosts) == 0:
		return "the expected MX hosts are not configured; set api.mx_hosts"
	case len(w.resolvers(cfg)) < 2:
		return "two resolvers are needed to confirm a problem; list them in dnswatch.resolvers"
	}
	return ""
}

// shouldRun reports whether this node should continue its background checks.
func (w *Watcher) shouldRun(ctx context.Context) bool {
	return ctx.Err() == nil && w.isLeader.Load() && w.DisabledReason() == ""
}

// Warnings returns the monitoring problems that need an operator's attention.
func (w *Watcher) Warnings() (out []string) {
	if !w.shouldRun(context.Background()) {
		return nil
	}
	switch env := w.env.Load(); {
	case env == nil || env.settings != w.settings.Load():
	case env.problem != "":
		out = append(out, "DNS monitoring is not running: "+env.problem)
	case env.includeVerdict.IsFault():
		out = append(out, fmt.Sprintf("the SPF record of %s (relay.spf.include) does not authorize all source IPs, so SPF notifications to customers are suspended; "+
			"add the missing addresses to it", env.include))
	}
	if held := w.holdWarning.Load(); held != nil {
		out = append(out, *held)
	}
	return out
}

// Run runs the scan and follow-up loops until ctx is done.
func (w *Watcher) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	for _, step := range []func(context.Context) (more bool){w.advanceScan, w.followUp} {
		wg.Go(func() {
			for host.Sleep(ctx, w.settings.Load().pollInterval()) == nil {
				for step(ctx) {
				}
			}
		})
	}
	wg.Wait()
	return nil
}

// pollInterval returns how often the loops poll for work, which is also the lifetime of a cached environment.
func (s *settings) pollInterval() time.Duration {
	return min(time.Minute, s.RecheckInterval/2, s.ScanInterval/2)
}

// Pacing limits.
const (
	maxCheckGap         = time.Second // between the starts of two checks
	maxConcurrentChecks = 64          // checks overlap because some name servers never respond
)

// forEachPaced calls check concurrently for each i below n, at the rate needed to scan the given number of domains
// in three quarters of ScanInterval. It returns false if it had to stop early.
func (w *Watcher) forEachPaced(ctx context.Context, n, domains int, check func(env *environment, i int)) bool {
	gap := min(maxCheckGap, w.settings.Load().ScanInterval/4*3/time.Duration(max(domains, 1)))
	var wg sync.WaitGroup
	defer wg.Wait()
	slots := make(chan struct{}, maxConcurrentChecks)
	for i := range n {
		if !w.shouldRun(ctx) {
			return false
		}
		env := w.currentEnv(ctx)
		if env.problem != "" {
			return false
		}
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			check(env, i)
		})
		host.Sleep(ctx, gap)
	}
	return ctx.Err() == nil
}

// logIfFailed reports whether err is not nil. It logs err unless it was caused by shutdown or by a conflict with
// another leader.
func (w *Watcher) logIfFailed(ctx context.Context, err error, msg string, args ...any) bool {
	if err != nil && ctx.Err() == nil && mail.KindOf(err) != mail.Conflict {
		w.deps.Log.Warn(msg, append(args, "error", err)...)
	}
	return err != nil
}
