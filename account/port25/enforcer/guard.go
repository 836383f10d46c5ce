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
	lookBusy  = 10 * time.Second // a line with a filter may dial in
	lookIdle  = time.Minute
	countEach = time.Hour // at the length of the export
)

// Deps are what a Guard works with.
type Deps struct {
	Host      host.Host
	Self      *smtpclient.Self
	Rows      port25.Reader
	Directory directory.Reader
	Relay     relay.Reader

	// Ready reports whether all members know the commands, and Do proposes one.
	Ready func() bool
	Do    func(context.Context, port25.Command) (port25.Done, error)
	// Tell writes a letter that is owed, and notes that; mail.NotFound: it was written before.
	Tell func(context.Context, *port25.Dossier, port25.Letter) error
	// Sessions are those of an account, and Login tells of the end of one.
	Sessions func(mail.Login) ([]directory.Session, error)
	Login    func(context.Context, directory.Event) (directory.Seen, error)
	// Lists are the block lists that have an address.
	Lists func(context.Context, netip.Addr) (lists []string, certain bool)

	Now     func() mail.Time
	Log     *slog.Logger
	Metrics *metric.Registry
	Follow  bool // there are other nodes: only the leader's guard works by itself
}

// Guard is a node's. Make it with New.
type Guard struct {
	d     Deps
	set   atomic.Pointer[Config]
	leads atomic.Bool
	wake  chan struct{} // 1 deep
	found atomic.Pointer[findings]

	tests, requests *prometheus.CounterVec

	jobs jobs

	// Run's alone.
	chance  *rand.Rand
	round   round
	counted time.Time
	doubt   string
}

// findings are what the leader has seen at its last look.
type findings struct {
	cases, overdue, unfiltered int
	doubt                      string // why the export is held back
}

// New makes a guard.
func New(c Config, d Deps) *Guard {
	g := &Guard{d: d, wake: make(chan struct{}, 1), chance: d.Host.Rand("access"), jobs: jobs{at: map[job]bool{}},
		tests:    d.Metrics.CounterVecWithValues("access_tests_total", "Open relay tests, by SMTP outcome: refused, taken (a test message was accepted, but not necessarily relayed) or unclear.", "outcome", "refused", "taken", "unclear"),
		requests: d.Metrics.CounterVecWithValues("access_radius_total", "CoA and Disconnect requests by outcome: done, gone (no such session) or failed.", "outcome", "done", "gone", "failed")}
	g.found.Store(&findings{})
	g.leads.Store(!d.Follow)
	g.SetConfig(c)
	d.Metrics.GaugeFunc("access_cases", "Unresolved open relay and abuse cases. Nonzero only on the leader.", func() float64 { return float64(g.found.Load().cases) })
	d.Metrics.GaugeFunc("access_overdue", "Port 25 requests and abuse cases for which the provider's response is overdue. Nonzero only on the leader.", func() float64 { return float64(g.found.Load().overdue) })
	return g
}

// SetConfig takes new settings. A test that runs keeps the old ones.
func (g *Guard) SetConfig(c Config) {
	g.set.Store(&c)
	g.Wake()
}

// Lead says whether this node is the one that works by itself.
func (g *Guard) Lead(on bool) {
	g.leads.Store(on)
	g.Wake()
}

// Wake says that a dossier has changed. It never waits.
func (g *Guard) Wake() {
	select {
	case g.wake <- struct{}{}:
	default:
	}
}

// Rows reads the dossiers.
func (g *Guard) Rows() port25.Reader { return g.d.Rows }

// Do proposes a command.
func (g *Guard) Do(ctx context.Context, c port25.Command) (port25.Done, error) { return g.d.Do(ctx, c) }

// Warnings are what an operator must look at.
func (g *Guard) Warnings() (out []string) {
	f := g.found.Load()
	if f.doubt != "" {
		out = append(out, "the updated port 25 exception list is being withheld from firewalls: "+f.doubt+
			"; if the change is intended, run: bsmtpd port25 export --accept")
	}
	if f.unfiltered > 0 {
		out = append(out, "a NAS has not applied a filter change to a session; see: bsmtpd port25 list --waiting")
	}
	return out
}

// Run works until ctx ends.
func (g *Guard) Run(ctx context.Context) error {
	defer g.jobs.all.Wait()
	for {
		again := lookIdle
		if !g.leads.Load() || !g.d.Ready() {
			g.found.Store(&findings{})
		} else if g.look(ctx) {
			again = lookBusy
		}
		select {
		case <-ctx.Done():
			return nil
		case <-g.wake:
		case <-time.After(again):
		}
	}
}

// look is one turn. It reports whether sessions are to be watched.
func (g *Guard) look(ctx context.Context) (watch bool) {
	var f findings
	var scan, failed error
	for d := range g.d.Rows.Busy("", &scan) {
		if ctx.Err() != nil || !g.leads.Load() {
			return false
		}
		now := g.d.Now()
		f.add(d, now)
		watch = watch || d.Filter.Since != 0
		if err := g.serve(ctx, d, now, &f); err != nil {
			failed = err // one account keeps no other waiting
		}
	}
	err := errors.Join(scan, failed, g.routine(ctx), g.count(ctx))
	if err != nil && ctx.Err() == nil && !errors.Is(err, mail.ErrEnding) {
		g.d.Log.Warn("port 25 enforcement pass incomplete; will retry", "error", err)
	}
	f.doubt = g.doubt
	g.found.Store(&f)
	return watch
}

func (f *findings) add(d *port25.Dossier, now mail.Time) {
	for _, x := range d.Exceptions {
		if x.State == port25.Asked && x.Due() < now {
			f.overdue++
		}
	}
	for _, c := range d.Cases {
		if c.IsOpen() {
			f.cases++
		}
		if c.Ours && c.Due < now {
			f.overdue++
		}
	}
}

// serve does what one dossier asks for. Each command wakes the guard, so what follows from it is done next.
func (g *Guard) serve(ctx context.Context, d *port25.Dossier, now mail.Time, f *findings) error {
	if d.Elapsed(now) {
		_, err := g.d.Do(ctx, port25.Elapse{Login: d.Login})
		return err
	}
	err := g.filter(ctx, d, now, f)
	for _, t := range d.Trials {
		if t.Stage == port25.Wanted && g.Testable(t.Address) == nil {
			g.start(ctx, d.Login, t.Address, 0)
		}
	}
	for _, l := range d.Owed {
		if terr := g.d.Tell(ctx, d, l); news(terr) != nil {
			return errors.Join(err, terr) // the order stays
		}
	}
	return err
}

// count lets today's length of the export become yesterday's. While it is in doubt it is looked at each turn, so
// that the warning ends with its reason.
func (g *Guard) count(ctx context.Context) error {
	if g.doubt == "" && time.Since(g.counted) < countEach {
		return nil
	}
	x, err := g.d.Rows.Export()
	if err != nil {
		return err
	}
	if g.counted, g.doubt = time.Now(), ""; x.Shrunk() {
		g.doubt = x.Doubt()
	}
	if x.Stale(g.d.Now()) {
		_, err = g.d.Do(ctx, port25.Accept{Count: x.Count()})
	}
	return err
}

// news is an error unless it says that somebody else was faster.
func news(err error) error {
	if mail.KindOf(err) == mail.NotFound {
		return nil
	}
	return err
}

// job is something that waits for another machine: the test of an address, or, without one, the sessions of a line.
type job struct {
	login   mail.Login
	address netip.Addr
}

// maxJobs of each of the two kinds run at once.
const maxJobs = 4

// jobs run beside the turns, so that a server that is silent holds up no letter and no other line.
type jobs struct {
	all sync.WaitGroup
	mu  sync.Mutex // guards at; nothing is waited for while it is held
	at  map[job]bool
}

// try runs one, unless it runs already or there is no room.
func (j *jobs) try(one job, do func(), then func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	alike := 0
	for other := range j.at {
		if other.address.IsValid() == one.address.IsValid() {
			alike++
		}
	}
	if j.at[one] || alike >= maxJobs {
		return
	}
	j.at[one] = true
	j.all.Go(func() {
		do()
		j.mu.Lock()
		delete(j.at, one)
		j.mu.Unlock()
		then()
	})
}

// aside runs a job. One that went well makes room for the next at once; one that failed waits for the next turn.
func (g *Guard) aside(ctx context.Context, one job, do func() error) {
	var err error
	g.jobs.try(one, func() { err = news(do()) }, func() {
		if err == nil {
			g.Wake()
		} else if ctx.Err() == nil {
			g.d.Log.Warn("cannot record open relay test result or NAS response", "account", one.login, "error", err)
		}
	})
}
