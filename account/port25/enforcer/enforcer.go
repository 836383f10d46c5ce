// Package enforcer performs the work that the records of package port25 call for. An [Enforcer] runs relay tests,
// checks open relay lists, sends filter changes to access servers, closes overdue lines, sends notices and receives
// the replies to them. All pending work is in the replicated state, so a new
// leader continues where the previous one stopped.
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

// Intervals at which the leader scans without a call to Wake.
const (
	activeScanInterval = 10 * time.Second // while a filtered line may start a new session
	idleScanInterval   = time.Minute
	baselineInterval   = time.Hour // between checks of the export's length
)

// Deps holds the dependencies of an Enforcer.
type Deps struct {
	Host      host.Host
	Self      *smtpclient.Identity
	Reader    port25.Reader
	Directory directory.Reader
	Relay     relay.Reader

	// Propose proposes a port 25 command.
	Propose func(context.Context, port25.Command) (port25.Result, error)
	// SendNotice queues a pending notice and marks it as sent. It returns mail.NotFound if the notice was already
	// sent.
	SendNotice func(context.Context, *port25.Record, port25.Notice) error
	// Sessions returns an account's network sessions. RecordLoginEvent is used to record the end of one.
	Sessions         func(mail.Login) ([]directory.Session, error)
	RecordLoginEvent func(context.Context, directory.Event) (directory.EventResult, error)
	// Blocklists returns the DNSBLs that list an address.
	Blocklists func(context.Context, netip.Addr) (lists []string, certain bool)
	Lists      OpenRelayLists

	Now       func() mail.Time
	Log       *slog.Logger
	Metrics   *metric.Registry
	Clustered bool // there are other nodes, so background work waits for SetLeader(true)
}

// Enforcer runs relay tests, applies session filters and sends notices. Each node has one, created by New, but only
// the leader's does background work.
type Enforcer struct {
	deps     Deps
	cfg      atomic.Pointer[Config]
	isLeader atomic.Bool
	wake     chan struct{} // capacity 1
	stats    atomic.Pointer[scanStats]

	tests, requests *prometheus.CounterVec

	jobs jobPool

	// Used only by the Run goroutine.
	rng               *rand.Rand
	routine           routineCursor
	baselineCheckedAt time.Time
	withholdReason    string
}

// scanStats holds the results of the leader's latest scan.
type scanStats struct {
	cases, overdue, filterFailures int
	withholdReason                 string // why the export is withheld, if it is
}

// New returns an Enforcer and registers its metrics.
func New(c Config, deps Deps) *Enforcer {
	e := &Enforcer{deps: deps, wake: make(chan struct{}, 1), rng: deps.Host.Rand("access"), jobs: jobPool{running: map[jobKey]bool{}},
		tests:    deps.Metrics.CounterVecWithValues("port25_relay_tests_total", "Open relay tests, by SMTP outcome: refused, taken (a test message was accepted, but not necessarily relayed) or unclear.", "outcome", "refused", "taken", "unclear"),
		requests: deps.Metrics.CounterVecWithValues("port25_radius_requests_total", "CoA and Disconnect requests by outcome: done, gone (no such session) or failed.", "outcome", "done", "gone", "failed")}
	e.stats.Store(&scanStats{})
	e.isLeader.Store(!deps.Clustered)
	e.SetConfig(c)
	deps.Metrics.GaugeFunc("port25_open_cases", "Unresolved open relay and abuse cases. Nonzero only on the leader.", func() float64 { return float64(e.stats.Load().cases) })
	deps.Metrics.GaugeFunc("port25_overdue", "Port 25 requests and abuse cases for which the provider's response is overdue. Nonzero only on the leader.", func() float64 { return float64(e.stats.Load().overdue) })
	return e
}

// SetConfig applies a new configuration. Running tests keep the old one.
func (e *Enforcer) SetConfig(c Config) {
	e.cfg.Store(&c)
	e.Wake()
}

// SetLeader sets whether this node is the leader, which does the background work.
func (e *Enforcer) SetLeader(isLeader bool) {
	e.isLeader.Store(isLeader)
	e.Wake()
}

// Wake signals that a port 25 record has changed. It does not block.
func (e *Enforcer) Wake() {
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

// Reader returns the reader for port 25 records.
func (e *Enforcer) Reader() port25.Reader { return e.deps.Reader }

// Propose proposes a command.
func (e *Enforcer) Propose(ctx context.Context, c port25.Command) (port25.Result, error) {
	return e.deps.Propose(ctx, c)
}

// Warnings returns the port 25 problems that need an operator's attention.
func (e *Enforcer) Warnings() (out []string) {
	stats := e.stats.Load()
	if stats.withholdReason != "" {
		out = append(out, "the updated port 25 exception list is being withheld from firewalls: "+stats.withholdReason+
			"; if the change is intended, run: bsmtpd port25 export --accept")
	}
	if stats.filterFailures > 0 {
		out = append(out, "a NAS has not applied a filter change or disconnect to a session; see: bsmtpd port25 list --waiting")
	}
	return out
}

// Run scans for work whenever this node is the leader, until ctx is done.
func (e *Enforcer) Run(ctx context.Context) error {
	defer e.jobs.wg.Wait()
	e.jobs.wg.Go(func() { e.watchListings(ctx) })
	for {
		interval := idleScanInterval
		if !e.isLeader.Load() {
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

// scan processes all active records once. It reports whether any account's sessions must be watched for filter
// changes.
func (e *Enforcer) scan(ctx context.Context) (watchSessions bool) {
	var stats scanStats
	var scanErr, lastErr error
	for rec := range e.deps.Reader.ActiveRecords("", &scanErr) {
		if ctx.Err() != nil || !e.isLeader.Load() {
			return false
		}
		if e.deps.Directory.IsFrozen(rec.Login) {
			continue
		}
		now := e.deps.Now()
		stats.add(rec, now)
		watchSessions = watchSessions || rec.Filter.Since != 0
		if err := e.processRecord(ctx, rec, now, &stats); err != nil {
			lastErr = err // one account's error must not delay the others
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
		if x.IsLate(now) {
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

// processRecord performs the pending work of one record. Each command wakes the Enforcer, so the next scan handles
// any resulting work.
func (e *Enforcer) processRecord(ctx context.Context, rec *port25.Record, now mail.Time, stats *scanStats) error {
	if rec.HasExpiredDeadline(now) {
		_, err := e.deps.Propose(ctx, port25.ProcessDeadlines{Login: rec.Login})
		return err
	}
	err := errors.Join(e.closeOverdueLine(ctx, rec, now), e.syncFilters(ctx, rec, now, stats))
	for _, t := range rec.Tests {
		if t.Stage == port25.StageQueued && e.CheckTestable(t.Address) == nil {
			e.startTest(ctx, rec.Login, t.Address, 0)
		}
	}
	for _, notice := range rec.PendingNotices {
		if changed, assignErr := e.assignReplyAddress(ctx, rec, notice); changed || assignErr != nil {
			return errors.Join(err, assignErr)
		}
		if sendErr := e.deps.SendNotice(ctx, rec, notice); ignoreNotFound(sendErr) != nil {
			return errors.Join(err, sendErr) // stop, to keep the notices in order
		}
	}
	return err
}

// updateBaseline performs the daily update of the export's baseline. While the export is withheld, it checks on
// every scan, so that the warning clears as soon as the cause does.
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

// ignoreNotFound returns nil for mail.NotFound, which indicates a concurrent change, and err otherwise.
func ignoreNotFound(err error) error {
	if mail.KindOf(err) == mail.NotFound {
		return nil
	}
	return err
}

// jobKey identifies a job that waits on the network: the relay test of an address or, if address is zero, a CoA
// request for the account.
type jobKey struct {
	login   mail.Login
	address netip.Addr
}

// maxJobs limits concurrent relay tests and, separately, concurrent CoA requests.
const maxJobs = 4

// jobPool runs jobs concurrently with the scan, so that an unresponsive server does not delay notices or other
// accounts.
type jobPool struct {
	wg      sync.WaitGroup
	mu      sync.Mutex // guards running; never held while blocking
	running map[jobKey]bool
}

// tryStart runs fn and then onDone in a new goroutine, unless the job is already running or its kind has reached
// maxJobs.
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

// startJob runs fn in the job pool. Success triggers a new scan immediately. After a failure, the retry waits for
// the next scan.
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
