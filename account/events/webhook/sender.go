// Package webhook calls customers' webhooks with the events of their feeds, and wakes whoever waits for one.
//
// The leader calls. How far each webhook has come stands in rows, so what one leader leaves undone the next one does.
package webhook

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/events"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// Bounds of the work.
const (
	lookEach   = time.Minute    // at all webhooks, without a hint
	lookAtOnce = 500            // accounts
	maxWell    = 64             // calls at a time to webhooks that answer soon
	maxAiling  = 32             // and to those that have failed, or were slow
	ownFor     = time.Minute    // the cluster's addresses are remembered
	maxOwn     = 4096           // of them are kept from earlier answers
	ownLife    = 24 * time.Hour // since an answer had one
)

// Deps are what a Sender works with.
type Deps struct {
	Host host.Host
	Rows events.Reader

	// Ready says why the commands cannot be proposed, and Do proposes one.
	Ready func() error
	Do    func(context.Context, events.Command) (events.Done, error)
	// Tell writes the letter about a webhook that has ended, and notes that; mail.NotFound: it was written before.
	Tell func(context.Context, *events.Hook) error
	// Body is an event as the API tells it.
	Body func(mail.Login, *events.Event) []byte
	// Own are the addresses of the cluster.
	Own func(context.Context) ([]netip.Addr, error)

	Now     func() mail.Time
	Log     *slog.Logger
	Metrics *metric.Registry
	Follow  bool // there are other nodes: only the leader's sender works by itself
}

// Sender is a node's. Make it with New.
type Sender struct {
	d     Deps
	set   atomic.Pointer[settings]
	ours  atomic.Pointer[addresses]
	leads atomic.Bool
	wake  chan struct{} // 1 deep
	ended chan struct{} // closed when Run has

	well, ailing chan struct{} // a place is taken

	calls  *prometheus.CounterVec
	hooks  *prometheus.GaugeVec
	behind prometheus.Gauge

	mu      sync.Mutex // guards what follows; nothing is waited for while it is held
	news    map[mail.Login]bool
	workers map[events.Which]chan struct{} // 1 deep: there is news
	waiting map[mail.Login]*waiters
	trials  map[mail.Login]bool
}

type settings struct {
	Config
	transport *http.Transport
}

type addresses struct {
	all  []netip.Addr
	seen map[netip.Addr]time.Time // when each was last told of
	at   time.Time
}

// New makes a sender.
func New(c Config, d Deps) (*Sender, error) {
	s := &Sender{d: d, wake: make(chan struct{}, 1), ended: make(chan struct{}), well: make(chan struct{}, maxWell), ailing: make(chan struct{}, maxAiling),
		news: map[mail.Login]bool{}, workers: map[events.Which]chan struct{}{}, waiting: map[mail.Login]*waiters{}, trials: map[mail.Login]bool{},
		calls: d.Metrics.CounterVecWithValues("webhook_calls_total", "Webhook deliveries, by outcome: taken (2xx), refused (any other status), unanswered or barred (the address is not public).",
			"outcome", "taken", "refused", "unanswered", "barred"),
		hooks:  d.Metrics.GaugeVec("webhooks", "Webhooks, by state: active, failing, given-up or gone. Nonzero only on the leader.", "state"),
		behind: d.Metrics.Gauge("webhooks_behind_seconds", "Age of the oldest event pending for a healthy webhook. Nonzero only on the leader.")}
	s.show(nil, 0)
	s.leads.Store(!d.Follow)
	return s, s.SetConfig(c)
}

// SetConfig takes new settings, or keeps the old ones.
func (s *Sender) SetConfig(c Config) error {
	t, err := s.transport(c)
	if err != nil {
		return err
	}
	if old := s.set.Swap(&settings{c, t}); old != nil {
		old.transport.CloseIdleConnections()
	}
	return nil
}

// Lead says whether this node is the one that calls.
func (s *Sender) Lead(on bool) {
	s.leads.Store(on)
	poke(s.wake)
}

func poke(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Changed says that an account has a new event, or that something is otherwise with its webhooks. It never waits.
func (s *Sender) Changed(login mail.Login) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.waiting[login]; w != nil {
		close(w.news)
		delete(s.waiting, login)
	}
	if s.leads.Load() {
		s.news[login] = true
		poke(s.wake)
	}
}

// own gives the cluster's addresses. The answer serves all webhooks, so it does not depend on how much time this
// one has left; and a node or a name that is silent just now keeps the addresses that it had.
func (s *Sender) own(ctx context.Context) ([]netip.Addr, error) {
	if known := s.ours.Load(); known != nil && time.Since(known.at) < ownFor {
		return known.all, nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer cancel()
	told, err := s.d.Own(ctx)
	if err != nil {
		return nil, err
	}
	s.mu.Lock() // of two who ask at once, the later one adds to the first
	defer s.mu.Unlock()
	next := &addresses{seen: map[netip.Addr]time.Time{}, at: time.Now()}
	if known := s.ours.Load(); known != nil {
		for a, at := range known.seen {
			if next.at.Sub(at) < ownLife && len(next.seen) < maxOwn {
				next.seen[a] = at
			}
		}
	}
	for _, a := range told {
		next.seen[a] = next.at
	}
	next.all = slices.Collect(maps.Keys(next.seen))
	s.ours.Store(next)
	return next.all, nil
}

// Run works until ctx ends.
func (s *Sender) Run(ctx context.Context) error {
	defer func() {
		close(s.ended)
		s.set.Load().transport.CloseIdleConnections()
	}()
	for ctx.Err() == nil {
		if s.leads.Load() {
			s.lead(ctx)
			continue
		}
		select {
		case <-ctx.Done():
		case <-s.wake:
		}
	}
	return nil
}

// lead works while this node leads.
func (s *Sender) lead(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var workers sync.WaitGroup
	defer func() {
		cancel()
		workers.Wait()
		s.show(nil, 0)
	}()
	look := time.NewTimer(0)
	defer look.Stop()
	for s.leads.Load() {
		var err error
		select {
		case <-ctx.Done():
			return
		case <-look.C:
			err = s.lookAtAll(ctx, &workers)
			look.Reset(lookEach)
		case <-s.wake:
			s.mu.Lock()
			news := s.news
			s.news = map[mail.Login]bool{}
			s.mu.Unlock()
			for login := range news {
				_, _, lerr := s.lookAt(ctx, &workers, login)
				err = errors.Join(err, lerr)
			}
		}
		if err != nil {
			s.d.Log.Warn("cannot read some webhooks; delivering to the others", "error", err)
		}
	}
}

// lookAtAll finds what no hint has told of, and counts.
func (s *Sender) lookAtAll(ctx context.Context, workers *sync.WaitGroup) (failed error) {
	states, behind := map[string]int{}, time.Duration(0)
	for after := mail.Login(""); ctx.Err() == nil; {
		logins, err := s.d.Rows.Hooked(after, lookAtOnce)
		if err != nil || len(logins) == 0 {
			s.show(states, behind)
			return errors.Join(failed, err)
		}
		for _, after = range logins {
			f, hooks, err := s.lookAt(ctx, workers, after)
			if err != nil {
				failed = err
			}
			for _, h := range hooks {
				states[h.State()]++
				if h.Failures == 0 && h.At.Number < f.Last.Number {
					if p, err := s.d.Rows.Read(f, h.At, nil, 1); err == nil && p.Oldest != 0 {
						behind = max(behind, s.d.Now().Sub(p.Oldest))
					}
				}
			}
		}
	}
	return nil
}

func (s *Sender) show(states map[string]int, behind time.Duration) {
	for _, state := range []string{"active", "failing", string(events.GivenUp), string(events.Gone)} {
		s.hooks.WithLabelValues(state).Set(float64(states[state]))
	}
	s.behind.Set(behind.Seconds())
}

// lookAt sees to it that each webhook of an account which has something to do has a worker who knows that.
func (s *Sender) lookAt(ctx context.Context, workers *sync.WaitGroup, login mail.Login) (*events.Feed, []*events.Hook, error) {
	f, err := s.d.Rows.Feed(login)
	if err != nil {
		return nil, nil, news(err)
	}
	hooks, err := s.d.Rows.Hooks(f)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range hooks {
		if hint := s.workers[h.Which()]; hint != nil {
			poke(hint)
		} else if h.Owed || h.Stopped == "" && h.At != f.Last {
			hint = make(chan struct{}, 1)
			s.workers[h.Which()] = hint
			workers.Go(func() { s.work(ctx, h.Which(), hint) })
		}
	}
	return f, hooks, err
}

// news is an error unless it says that somebody else was faster.
func news(err error) error {
	if kind := mail.KindOf(err); kind == mail.NotFound || kind == mail.Conflict {
		return nil
	}
	return err
}

// Expire drops the events that are too old or too many. It is for the leader's housekeeping.
func (s *Sender) Expire(ctx context.Context) error {
	set := s.set.Load()
	for after := mail.Login(""); s.d.Ready() == nil; {
		c, err := s.d.Rows.Due(events.Expire{Life: set.Life, Keep: uint64(set.Keep)}, after, s.d.Now())
		if err != nil || len(c.Logins) == 0 {
			return err
		}
		done, err := s.Do(ctx, c)
		if err != nil {
			return err
		}
		if !done.More {
			after = c.Logins[len(c.Logins)-1]
		}
	}
	return nil
}
