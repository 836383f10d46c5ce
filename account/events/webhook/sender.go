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
	scanInterval         = time.Minute    // at all webhooks, without a hint
	scanBatchSize        = 500            // accounts
	maxHealthyRequests   = 64             // calls at a time to webhooks that answer soon
	maxUnhealthyRequests = 32             // and to those that have failed, or were slow
	addrCacheTTL         = time.Minute    // the cluster's addresses are remembered
	maxCachedAddrs       = 4096           // of them are kept from earlier answers
	addrRetention        = 24 * time.Hour // since an answer had one
)

// Deps are what a Sender works with.
type Deps struct {
	Host   host.Host
	Reader events.Reader

	// Ready says why the commands cannot be proposed, and Do proposes one.
	Ready   func() error
	Propose func(context.Context, events.Command) (events.Result, error)
	// NotifyStopped writes the letter about a webhook that has ended, and notes that; mail.NotFound: it was written before.
	NotifyStopped func(context.Context, *events.Hook) error
	// EncodeEvent is an event as the API tells it.
	EncodeEvent func(mail.Login, *events.Event) []byte
	// ClusterAddrs are the addresses of the cluster.
	ClusterAddrs func(context.Context) ([]netip.Addr, error)

	Now       func() mail.Time
	Log       *slog.Logger
	Metrics   *metric.Registry
	Clustered bool // there are other nodes: only the leader's sender works by itself
}

// Sender is a node's. Make it with New.
type Sender struct {
	deps      Deps
	settings  atomic.Pointer[settings]
	addrCache atomic.Pointer[addrCache]
	isLeader  atomic.Bool
	wake      chan struct{} // 1 deep
	done      chan struct{} // closed when Run has

	healthySlots, unhealthySlots chan struct{} // a place is taken

	attempts *prometheus.CounterVec
	hooks    *prometheus.GaugeVec
	lag      prometheus.Gauge

	mu           sync.Mutex // guards what follows; nothing is waited for while it is held
	changed      map[mail.Login]bool
	workers      map[events.HookID]chan struct{} // 1 deep: there is news
	waiters      map[mail.Login]*waiters
	manualActive map[mail.Login]bool
}

type settings struct {
	Config
	transport *http.Transport
}

type addrCache struct {
	addrs     []netip.Addr
	lastSeen  map[netip.Addr]time.Time // when each was last told of
	fetchedAt time.Time
}

// New makes a sender.
func New(c Config, d Deps) (*Sender, error) {
	s := &Sender{deps: d, wake: make(chan struct{}, 1), done: make(chan struct{}), healthySlots: make(chan struct{}, maxHealthyRequests), unhealthySlots: make(chan struct{}, maxUnhealthyRequests),
		changed: map[mail.Login]bool{}, workers: map[events.HookID]chan struct{}{}, waiters: map[mail.Login]*waiters{}, manualActive: map[mail.Login]bool{},
		attempts: d.Metrics.CounterVecWithValues("webhook_calls_total", "Webhook deliveries, by outcome: taken (2xx), refused (any other status), unanswered or barred (the address is not public).",
			"outcome", "taken", "refused", "unanswered", "barred"),
		hooks: d.Metrics.GaugeVec("webhooks", "Webhooks, by state: active, failing, given-up or gone. Nonzero only on the leader.", "state"),
		lag:   d.Metrics.Gauge("webhooks_behind_seconds", "Age of the oldest event pending for a healthy webhook. Nonzero only on the leader.")}
	s.updateGauges(nil, 0)
	s.isLeader.Store(!d.Clustered)
	return s, s.SetConfig(c)
}

// SetConfig takes new settings, or keeps the old ones.
func (s *Sender) SetConfig(c Config) error {
	t, err := s.newTransport(c)
	if err != nil {
		return err
	}
	if old := s.settings.Swap(&settings{c, t}); old != nil {
		old.transport.CloseIdleConnections()
	}
	return nil
}

// SetLeader says whether this node is the one that calls.
func (s *Sender) SetLeader(isLeader bool) {
	s.isLeader.Store(isLeader)
	signal(s.wake)
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Notify says that an account has a new event, or that something is otherwise with its webhooks. It never waits.
func (s *Sender) Notify(login mail.Login) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.waiters[login]; w != nil {
		close(w.changed)
		delete(s.waiters, login)
	}
	if s.isLeader.Load() {
		s.changed[login] = true
		signal(s.wake)
	}
}

// clusterAddrs gives the cluster's addresses. The answer serves all webhooks, so it does not depend on how much time this
// one has left; and a node or a name that is silent just now keeps the addresses that it had.
func (s *Sender) clusterAddrs(ctx context.Context) ([]netip.Addr, error) {
	if cached := s.addrCache.Load(); cached != nil && time.Since(cached.fetchedAt) < addrCacheTTL {
		return cached.addrs, nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	addrs, err := s.deps.ClusterAddrs(ctx)
	if err != nil {
		return nil, err
	}
	s.mu.Lock() // of two who ask at once, the later one adds to the first
	defer s.mu.Unlock()
	next := &addrCache{lastSeen: map[netip.Addr]time.Time{}, fetchedAt: time.Now()}
	if cached := s.addrCache.Load(); cached != nil {
		for a, at := range cached.lastSeen {
			if next.fetchedAt.Sub(at) < addrRetention && len(next.lastSeen) < maxCachedAddrs {
				next.lastSeen[a] = at
			}
		}
	}
	for _, a := range addrs {
		next.lastSeen[a] = next.fetchedAt
	}
	next.addrs = slices.Collect(maps.Keys(next.lastSeen))
	s.addrCache.Store(next)
	return next.addrs, nil
}

// Run works until ctx ends.
func (s *Sender) Run(ctx context.Context) error {
	defer func() {
		close(s.done)
		s.settings.Load().transport.CloseIdleConnections()
	}()
	for ctx.Err() == nil {
		if s.isLeader.Load() {
			s.runLeader(ctx)
			continue
		}
		select {
		case <-ctx.Done():
		case <-s.wake:
		}
	}
	return nil
}

// runLeader works while this node leads.
func (s *Sender) runLeader(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var workers sync.WaitGroup
	defer func() {
		cancel()
		workers.Wait()
		s.updateGauges(nil, 0)
	}()
	scanTimer := time.NewTimer(0)
	defer scanTimer.Stop()
	for s.isLeader.Load() {
		var err error
		select {
		case <-ctx.Done():
			return
		case <-scanTimer.C:
			err = s.scanAll(ctx, &workers)
			scanTimer.Reset(scanInterval)
		case <-s.wake:
			s.mu.Lock()
			changed := s.changed
			s.changed = map[mail.Login]bool{}
			s.mu.Unlock()
			for login := range changed {
				_, _, scanErr := s.scanAccount(ctx, &workers, login)
				err = errors.Join(err, scanErr)
			}
		}
		if err != nil {
			s.deps.Log.Warn("cannot read some webhooks; delivering to the others", "error", err)
		}
	}
}

// scanAll finds what no hint has told of, and counts.
func (s *Sender) scanAll(ctx context.Context, workers *sync.WaitGroup) (lastErr error) {
	states, lag := map[string]int{}, time.Duration(0)
	for after := mail.Login(""); ctx.Err() == nil; {
		logins, err := s.deps.Reader.LoginsWithHooks(after, scanBatchSize)
		if err != nil || len(logins) == 0 {
			s.updateGauges(states, lag)
			return errors.Join(lastErr, err)
		}
		for _, after = range logins {
			f, hooks, err := s.scanAccount(ctx, workers, after)
			if err != nil {
				lastErr = err
			}
			for _, h := range hooks {
				states[h.State()]++
				if h.Failures == 0 && h.Position.Number < f.Last.Number {
					if p, err := s.deps.Reader.Read(f, h.Position, nil, 1); err == nil && p.Oldest != 0 {
						lag = max(lag, s.deps.Now().Sub(p.Oldest))
					}
				}
			}
		}
	}
	return nil
}

func (s *Sender) updateGauges(states map[string]int, lag time.Duration) {
	for _, state := range []string{"active", "failing", string(events.StopRetriesExhausted), string(events.StopGone)} {
		s.hooks.WithLabelValues(state).Set(float64(states[state]))
	}
	s.lag.Set(lag.Seconds())
}

// scanAccount sees to it that each webhook of an account which has something to do has a worker who knows that.
func (s *Sender) scanAccount(ctx context.Context, workers *sync.WaitGroup, login mail.Login) (*events.Feed, []*events.Hook, error) {
	f, err := s.deps.Reader.Feed(login)
	if err != nil {
		return nil, nil, ignoreLostRace(err)
	}
	hooks, err := s.deps.Reader.Hooks(f)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range hooks {
		if wake := s.workers[h.ID()]; wake != nil {
			signal(wake)
		} else if h.NoticePending || h.StopReason == "" && h.Position != f.Last {
			wake = make(chan struct{}, 1)
			s.workers[h.ID()] = wake
			workers.Go(func() { s.runWorker(ctx, h.ID(), wake) })
		}
	}
	return f, hooks, err
}

// ignoreLostRace is an error unless it says that somebody else was faster.
func ignoreLostRace(err error) error {
	if kind := mail.KindOf(err); kind == mail.NotFound || kind == mail.Conflict {
		return nil
	}
	return err
}

// Expire drops the events that are too old or too many. It is for the leader's housekeeping.
func (s *Sender) Expire(ctx context.Context) error {
	cfg := s.settings.Load()
	for after := mail.Login(""); s.deps.Ready() == nil; {
		c, err := s.deps.Reader.NextExpire(events.Expire{Retention: cfg.Retention, MaxEvents: uint64(cfg.MaxEvents)}, after, s.deps.Now())
		if err != nil || len(c.Logins) == 0 {
			return err
		}
		result, err := s.Propose(ctx, c)
		if err != nil {
			return err
		}
		if !result.More {
			after = c.Logins[len(c.Logins)-1]
		}
	}
	return nil
}
