// Package dnswatch notices when the DNS of a customer's domain is no longer what it should be, and has him told.
//
// The leader does two things side by side. Rounds go through all domains and write down what is new
// (round.go). Whatever has a row gets its second try, and its letters, from follow.go: a letter is always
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
	looks, letters *prometheus.CounterVec
	domains        *prometheus.GaugeVec
	held           prometheus.Gauge
}

func newMetrics(r *metric.Registry) metrics {
	return metrics{
		looks: r.CounterVecWithValues("dns_looks_total", "DNS checks of customer domains, by result: right, wrong or unknown.", "result", "right", "wrong", "unknown"),
		letters: r.CounterVecWithValues("dns_letters_total", "DNS notifications to customers, by kind: change, reminder, mended (fixed) or removal.", "kind",
			string(findings.NoticeChange), string(findings.NoticeReminder), string(findings.NoticeFixed), string(findings.NoticeRemoval)),
		domains: r.GaugeVec("dns_domains", "Domains whose DNS is not verified as correct, by state: wrong, doubted (unconfirmed) or unknown. Reported by the leader only.", "state"),
		held:    r.Gauge("dns_letters_held", "DNS notifications held for operator review because the daily limit was exceeded. Reported by the leader only."),
	}
}

// Keeper takes the commands. mail.Conflict: somebody else was faster.
type Keeper interface {
	command.Proposer
	// MayWatch says why the cluster takes none of them yet.
	MayWatch() error
	// NoteDNS writes the row and queues the letter, both or neither.
	NoteDNS(ctx context.Context, c findings.Update, letter spool.Enqueue, body []byte) (spool.EnqueueResult, error)
}

// Deps are what a Watcher works with.
type Deps struct {
	Rows      findings.Reader
	Directory directory.Reader
	Relay     relay.Reader
	Keeper    Keeper
	DNS       host.DNS // whose servers are asked where Config names none
	// SPF says whether SPF records matter, and names the provider's own.
	SPF func() (watched bool, include mail.Domain)
	// Sources are the addresses from which mail leaves for the world; whole: every node has said its own.
	Sources func(context.Context) (addrs []netip.Addr, whole bool)
	// Write composes a letter; without Targets nobody can be told.
	Write   func(findings.Notice) (spool.Enqueue, []byte, error)
	Now     func() mail.Time
	Log     *slog.Logger
	Metrics *metric.Registry
	Follow  bool // there are other nodes: nothing is watched before Lead(true)
}

// Watcher watches the domains. Only the leader's does; every node's looks at one for whoever asks.
type Watcher struct {
	d       Deps
	metrics metrics
	leads   atomic.Bool
	set     atomic.Pointer[settings]
	ground  atomic.Pointer[ground] // the last that was made
	held    atomic.Pointer[string] // the warning about letters
}

// settings are what a reload exchanges.
type settings struct {
	Config
	hosts []string // that MX records must name, the best first
}

// New makes one. mxHosts is api.mx_hosts.
func New(c Config, mxHosts []string, d Deps) *Watcher {
	w := &Watcher{d: d, metrics: newMetrics(d.Metrics)}
	w.leads.Store(!d.Follow)
	w.SetConfig(c, mxHosts)
	return w
}

// SetConfig takes other settings.
func (w *Watcher) SetConfig(c Config, mxHosts []string) {
	set := &settings{Config: c}
	for _, h := range mxHosts {
		if h = hostName(h); !slices.Contains(set.hosts, h) {
			set.hosts = append(set.hosts, h)
		}
	}
	w.set.Store(set)
}

// Lead says whether this node is the one that watches.
func (w *Watcher) Lead(on bool) { w.leads.Store(on) }

// Rules are those in force on this node.
func (w *Watcher) Rules() findings.Settings {
	set := w.set.Load()
	return findings.Settings{RecheckAfter: set.Again, RemindAfter: set.Remind, GracePeriod: set.Grace, DailyLimit: set.MostLetters}
}

// Off says why no domain is watched; empty: they are.
func (w *Watcher) Off() string {
	switch set := w.set.Load(); {
	case !set.Enabled:
		return "dnswatch.enabled is false"
	case len(set.hosts) == 0:
		return "the expected MX hosts are not configured; set api.mx_hosts"
	case len(w.resolvers(set)) < 2:
		return "two resolvers are needed to confirm a problem; list them in dnswatch.resolvers"
	}
	if err := w.d.Keeper.MayWatch(); err != nil {
		return err.Error()
	}
	return ""
}

// works reports whether this node is to go on watching.
func (w *Watcher) works(ctx context.Context) bool {
	return ctx.Err() == nil && w.leads.Load() && w.Off() == ""
}

// Warnings are what an operator has to look at.
func (w *Watcher) Warnings() (out []string) {
	if !w.works(context.Background()) {
		return nil
	}
	switch g := w.ground.Load(); {
	case g == nil || g.set != w.set.Load():
	case g.trouble != "":
		out = append(out, "DNS monitoring is not running: "+g.trouble)
	case g.included.IsFault():
		out = append(out, fmt.Sprintf("the SPF record of %s (relay.spf.include) does not authorize all source IPs, so SPF notifications to customers are suspended; "+
			"add the missing addresses to it", g.include))
	}
	if held := w.held.Load(); held != nil {
		out = append(out, *held)
	}
	return out
}

// Run watches until ctx ends.
func (w *Watcher) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	for _, turn := range []func(context.Context) (more bool){w.round, w.follow} {
		wg.Go(func() {
			for host.Sleep(ctx, w.set.Load().tick()) == nil {
				for turn(ctx) {
				}
			}
		})
	}
	wg.Wait()
	return nil
}

// tick is how often it is asked whether there is work, and how long a ground holds.
func (s *settings) tick() time.Duration { return min(time.Minute, s.Again/2, s.Every/2) }

// Bounds of the pace.
const (
	longestGap = time.Second // between the beginnings of two looks
	maxLooks   = 64          // at one time: some name servers never answer
)

// each looks at n things, at the pace of a round through so many domains. false: it was not to go on.
func (w *Watcher) each(ctx context.Context, n, domains int, look func(g *ground, i int)) bool {
	gap := min(longestGap, w.set.Load().Every/4*3/time.Duration(max(domains, 1)))
	var wg sync.WaitGroup
	defer wg.Wait()
	places := make(chan struct{}, maxLooks)
	for i := range n {
		if !w.works(ctx) {
			return false
		}
		g := w.stand(ctx)
		if g.trouble != "" {
			return false
		}
		places <- struct{}{}
		wg.Go(func() {
			defer func() { <-places }()
			look(g, i)
		})
		host.Sleep(ctx, gap)
	}
	return ctx.Err() == nil
}

// failed logs an error, unless it is what a stop or a faster leader brings.
func (w *Watcher) failed(ctx context.Context, err error, what string, args ...any) bool {
	if err != nil && ctx.Err() == nil && mail.KindOf(err) != mail.Conflict {
		w.d.Log.Warn(what, append(args, "error", err)...)
	}
	return err != nil
}
