// Package enforcer does what the dossiers of package port25 ask for: it tests servers, tells access servers of
// filters, and has letters written. All of that stands in rows, so what one leader leaves undone the next one does.
package enforcer

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// How often the leader looks without a hint.
const (
	activeScanInterval = 10 * time.Second // a line with a filter may dial in
	idleScanInterval   = time.Minute
	baselineInterval   = time.Hour // at the length of the export
)

// Deps are what a Guard works with.
type Deps struct {
	Host      host.Host
	Self      *smtpclient.Identity
	Reader    port25.Reader
	Directory directory.Reader
	Relay     relay.Reader

	// Ready reports whether all members know the commands, and Do proposes one.
	Ready   func() bool
	Propose func(context.Context, port25.Command) (port25.Result, error)
	// SendNotice writes a letter that is owed, and notes that; mail.NotFound: it was written before.
	SendNotice func(context.Context, *port25.Record, port25.Notice) error
	// Sessions are those of an account, and Login tells of the end of one.
	Sessions         func(mail.Login) ([]directory.Session, error)
	RecordLoginEvent func(context.Context, directory.Event) (directory.EventResult, error)
	// Blocklists are the block lists that have an address.
	Blocklists func(context.Context, netip.Addr) (lists []string, certain bool)

	Now       func() mail.Time
	Log       *slog.Logger
	Metrics   *metric.Registry
	Clustered bool // there are other nodes: only the leader's guard works by itself
}

// Enforcer is a node's. Make it with New.
type Enforcer struct {
	deps     Deps
	cfg      atomic.Pointer[Config]
	isLeader atomic.Bool
	wake     chan struct{} // 1 deep
	stats    atomic.Pointer[scanStats]

	tests, requests *prometheus.CounterVec

	jobs jobPool

	// Run's alone.
	rng               *rand.Rand
	routine           routineCursor
	baselineCheckedAt time.Time
	withholdReason    string
}

// scanStats are what the leader has seen at its last look.
type scanStats struct {
	cases, overdue, filterFailures int
	withholdReason                 string // why the export is held back
}

// New makes a guard.
func New(c Config, deps Deps) *Enforcer {
	e := &Enforcer{deps: deps, wake: make(chan struct{}, 1), rng: deps.Host.Rand("access"), jobs: jobPool{running: map[jobKey]bool{}},
		tests:    deps.Metrics.CounterVecWithValues("access_tests_total", "Open relay tests, by SMTP outcome: refused, taken (a test message was accepted, but not necessarily relayed) or unclear.", "outcome", "refused", "taken", "unclear"),
		requests: deps.Metrics.CounterVecWithValues("access_radius_total", "CoA and Disconnect requests by outcome: done, gone (no such session) or failed.", "outcome", "done", "gone", "failed")}
	e.stats.Store(&scanStats{})
	e.isLeader.Store(!deps.Clustered)
	e.SetConfig(c)
	deps.Metrics.GaugeFunc("access_cases", "Unresolved open relay and abuse cases. Nonzero only on the leader.", func() float64 { return float64(e.stats.Load().cases) })
	deps.Metrics.GaugeFunc("access_overdue", "Port 25 requests and abuse cases for which the provider's response is overdue. Nonzero only on the leader.", func() float64 { return float64(e.stats.Load().overdue) })
	return e
}

// SetConfig takes new settings. A test that runs keeps the old ones.
func (e *Enforcer) SetConfig(c Config) {
	e.cfg.Store(&c)
	e.Wake()
}

// SetLeader says whether this node is the one that works by itself.
func (e *Enforcer) SetLeader(isLeader bool) {
	e.isLeader.Store(isLeader)
	e.Wake()
}

// Wake says that a dossier has changed. It never waits.
func (e *Enforcer) Wake() {
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

// Reader reads the dossiers.
func (e *Enforcer) Reader() port25.Reader { return e.deps.Reader }

// Propose proposes a command.
func (e *Enforcer) Propose(ctx context.Context, c port25.Command) (port25.Result, error) {
	return e.deps.Propose(ctx, c)
}

// Warnings are what an operator must look at.
func (e *Enforcer) Warnings() (out []string) {
	stats := e.stats.Load()
	if stats.withholdReason != "" {
		out = append(out, "the updated port 25 exception list is being withheld from firewalls: "+stats.withholdReason+
			"; if the change is intended, run: bsmtpd port25 export --accept")
	}
	if stats.filterFailures > 0 {
		out = append(out, "a NAS has not applied a filter change to a session; see: bsmtpd port25 list --waiting")
	}
	return out
}

// Run works until ctx ends.
func (e *Enforcer) Run(ctx context.Context) error {
	defer e.jobs.wg.Wait()
	for {
		interval := idleScanInterval
		if !e.isLeader.Load() || !e.deps.Ready() {
			e.stats.Store(&scanStats{})
		} else if e.scan(ctx) {
			interval = activeScanInterval
		}
		select {
		case <-ctx.Done():
			return nil
		case <-e.wake:
		case <-time.After(interval):
		}
	}
}

// scan is one turn. It reports whether sessions are to be watched.
func (e *Enforcer) scan(ctx context.Context) (watchSessions bool) {
	var stats scanStats
	var scanErr, lastErr error
	for rec := range e.deps.Reader.ActiveRecords("", &scanErr) {
		if ctx.Err() != nil || !e.isLeader.Load() {
			return false
		}
		now := e.deps.Now()
		stats.add(rec, now)
		watchSessions = watchSessions || rec.Filter.Since != 0
		if err := e.processRecord(ctx, rec, now, &stats); err != nil {
			lastErr = err // one account keeps no other waiting
		}
	}
	err := errors.Join(scanErr, lastErr, e.startRoutineTest(ctx), e.updateBaseline(ctx))
	if err != nil && ctx.Err() == nil && !errors.Is(err, mail.ErrEnding) {
		e.deps.Log.Warn("port 25 enforcement pass incomplete; will retry", "error", err)
	}
	stats.withholdReason = e.withholdReason
	e.stats.Store(&stats)
	return watchSessions
}

func (s *scanStats) add(rec *port25.Record, now mail.Time) {
	for _, x := range rec.Exceptions {
		if x.State == port25.Requested && x.Due() < now {
			s.overdue++
		}
	}
	for _, c := range rec.Cases {
		if c.IsOpen() {
			s.cases++
		}
		if c.AwaitsProvider && c.Due < now {
			s.overdue++
		}
	}
}

// processRecord does what one dossier asks for. Each command wakes the guard, so what follows from it is done next.
func (e *Enforcer) processRecord(ctx context.Context, rec *port25.Record, now mail.Time, stats *scanStats) error {
	if rec.HasExpiredDeadline(now) {
		_, err := e.deps.Propose(ctx, port25.ProcessDeadlines{Login: rec.Login})
		return err
	}
	err := e.syncFilters(ctx, rec, now, stats)
	for _, t := range rec.Tests {
		if t.Stage == port25.StageQueued && e.CheckTestable(t.Address) == nil {
			e.startTest(ctx, rec.Login, t.Address, 0)
		}
	}
	for _, notice := range rec.PendingNotices {
		if sendErr := e.deps.SendNotice(ctx, rec, notice); ignoreNotFound(sendErr) != nil {
			return errors.Join(err, sendErr) // the order stays
		}
	}
	return err
}

// updateBaseline lets today's length of the export become yesterday's. While it is in doubt it is looked at each turn, so
// that the warning ends with its reason.
func (e *Enforcer) updateBaseline(ctx context.Context) error {
	if e.withholdReason == "" && time.Since(e.baselineCheckedAt) < baselineInterval {
		return nil
	}
	x, err := e.deps.Reader.Export()
	if err != nil {
		return err
	}
	if e.baselineCheckedAt, e.withholdReason = time.Now(), ""; x.HasShrunk() {
		e.withholdReason = x.WithholdReason()
	}
	if x.IsBaselineStale(e.deps.Now()) {
		_, err = e.deps.Propose(ctx, port25.SetBaseline{Count: x.Count()})
	}
	return err
}

// ignoreNotFound is an error unless it says that somebody else was faster.
func ignoreNotFound(err error) error {
	if mail.KindOf(err) == mail.NotFound {
		return nil
	}
	return err
}

// jobKey is something that waits for another machine: the test of an address, or, without one, the sessions of a line.
type jobKey struct {
	login   mail.Login
	address netip.Addr
}

// maxJobs of each of the two kinds run at once.
const maxJobs = 4

// jobPool run beside the turns, so that a server that is silent holds up no letter and no other line.
type jobPool struct {
	wg      sync.WaitGroup
	mu      sync.Mutex // guards at; nothing is waited for while it is held
	running map[jobKey]bool
}

// tryStart runs one, unless it runs already or there is no room.
func (p *jobPool) tryStart(key jobKey, fn func(), onDone func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	sameKind := 0
	for other := range p.running {
		if other.address.IsValid() == key.address.IsValid() {
			sameKind++
		}
	}
	if p.running[key] || sameKind >= maxJobs {
		return
	}
	p.running[key] = true
	p.wg.Go(func() {
		fn()
		p.mu.Lock()
		delete(p.running, key)
		p.mu.Unlock()
		onDone()
	})
}

// startJob runs a job. One that went well makes room for the next at once; one that failed waits for the next turn.
func (e *Enforcer) startJob(ctx context.Context, key jobKey, fn func() error) {
	var err error
	e.jobs.tryStart(key, func() { err = ignoreNotFound(fn()) }, func() {
		if err == nil {
			e.Wake()
		} else if ctx.Err() == nil {
			e.deps.Log.Warn("cannot record open relay test result or NAS response", "account", key.login, "error", err)
		}
	})
}
