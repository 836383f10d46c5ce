// Package dnswatch notices when the DNS of a customer's domain is no longer what it should be, and has him told.
//
// The leader does two things side by side. Rounds go through all domains and write down what is new
// (scan.go). Whatever has a row gets its second try, and its letters, from followup.go: a letter is always
// written from a look of that moment. What follows from a look is decided in account/dnswatch/findings.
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
		checks: r.CounterVecWithValues("dns_looks_total", "DNS checks of customer domains, by result: right, wrong or unknown.", "result", "right", "wrong", "unknown"),
		notices: r.CounterVecWithValues("dns_letters_total", "DNS notifications to customers, by kind: change, reminder, mended (fixed) or removal.", "kind",
			string(findings.NoticeChange), string(findings.NoticeReminder), string(findings.NoticeFixed), string(findings.NoticeRemoval)),
		domains: r.GaugeVec("dns_domains", "Domains whose DNS is not verified as correct, by state: wrong, doubted (unconfirmed) or unknown. Reported by the leader only.", "state"),
		held:    r.Gauge("dns_letters_held", "DNS notifications held for operator review because the daily limit was exceeded. Reported by the leader only."),
	}
}

// Store takes the commands. mail.Conflict: somebody else was faster.
type Store interface {
	command.Proposer
	// CheckDNSWatchSupport says why the cluster takes none of them yet.
	CheckDNSWatchSupport() error
	// RecordDNSCheck writes the row and queues the letter, both or neither.
	RecordDNSCheck(ctx context.Context, c findings.Update, envelope spool.Enqueue, body []byte) (spool.EnqueueResult, error)
}

// Deps are what a Watcher works with.
type Deps struct {
	Findings  findings.Reader
	Directory directory.Reader
	Relay     relay.Reader
	Store     Store
	DNS       host.DNS // whose servers are asked where Config names none
	// SPF says whether SPF records matter, and names the provider's own.
	SPF func() (enabled bool, include mail.Domain)
	// Sources are the addresses from which mail leaves for the world; whole: every node has said its own.
	Sources func(context.Context) (addrs []netip.Addr, complete bool)
	// ComposeNotice composes a letter; without Targets nobody can be told.
	ComposeNotice   func(findings.Notice) (spool.Enqueue, []byte, error)
	Now             func() mail.Time
	Log             *slog.Logger
	Metrics         *metric.Registry
	StartAsFollower bool // there are other nodes: nothing is watched before Lead(true)
}

// Watcher watches the domains. Only the leader's does; every node's looks at one for whoever asks.
type Watcher struct {
	deps        Deps
	metrics     metrics
	isLeader    atomic.Bool
	settings    atomic.Pointer[settings]
	env         atomic.Pointer[environment] // the last that was made
	holdWarning atomic.Pointer[string]      // the warning about letters
}

// settings are what a reload exchanges.
type settings struct {
	Config
	mxHosts []string // that MX records must name, the best first
}

// New makes one. mxHosts is api.mx_hosts.
func New(c Config, mxHosts []string, d Deps) *Watcher {
	w := &Watcher{deps: d, metrics: newMetrics(d.Metrics)}
	w.isLeader.Store(!d.StartAsFollower)
	w.SetConfig(c, mxHosts)
	return w
}

// SetConfig takes other settings.
func (w *Watcher) SetConfig(c Config, mxHosts []string) {
	cfg := &settings{Config: c}
	for _, h := range mxHosts {
		if h = normalizeHost(h); !slices.Contains(cfg.mxHosts, h) {
			cfg.mxHosts = append(cfg.mxHosts, h)
		}
	}
	w.settings.Store(cfg)
}

// SetLeader says whether this node is the one that watches.
func (w *Watcher) SetLeader(isLeader bool) { w.isLeader.Store(isLeader) }

// Rules are those in force on this node.
func (w *Watcher) Rules() findings.Settings {
	cfg := w.settings.Load()
	return findings.Settings{RecheckAfter: cfg.RecheckInterval, RemindAfter: cfg.RemindAfter, GracePeriod: cfg.Grace, DailyLimit: cfg.MaxDailyNotices}
}

// DisabledReason says why no domain is watched; empty: they are.
func (w *Watcher) DisabledReason() string {
	switch cfg := w.settings.Load(); {
	case !cfg.Enabled:
		return "dnswatch.enabled is false"
	case len(cfg.mxHosts) == 0:
		return "the expected MX hosts are not configured; set api.mx_hosts"
	case len(w.resolvers(cfg)) < 2:
		return "two resolvers are needed to confirm a problem; list them in dnswatch.resolvers"
	}
	if err := w.deps.Store.CheckDNSWatchSupport(); err != nil {
		return err.Error()
	}
	return ""
}

// shouldRun reports whether this node is to go on watching.
func (w *Watcher) shouldRun(ctx context.Context) bool {
	return ctx.Err() == nil && w.isLeader.Load() && w.DisabledReason() == ""
}

// Warnings are what an operator has to look at.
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

// Run watches until ctx ends.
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

// pollInterval is how often it is asked whether there is work, and how long a ground holds.
func (s *settings) pollInterval() time.Duration {
	return min(time.Minute, s.RecheckInterval/2, s.ScanInterval/2)
}

// Bounds of the pace.
const (
	maxCheckGap         = time.Second // between the beginnings of two looks
	maxConcurrentChecks = 64          // at one time: some name servers never answer
)

// forEachPaced looks at n things, at the pace of a round through so many domains. false: it was not to go on.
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

// logIfFailed logs an error, unless it is what a stop or a faster leader brings.
func (w *Watcher) logIfFailed(ctx context.Context, err error, msg string, args ...any) bool {
	if err != nil && ctx.Err() == nil && mail.KindOf(err) != mail.Conflict {
		w.deps.Log.Warn(msg, append(args, "error", err)...)
	}
	return err != nil
}
