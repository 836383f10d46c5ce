// Package webhook delivers events to customers' webhooks and wakes clients that are waiting for new events. Its
// main type is [Sender].
//
// Only the leader delivers automatically. Each webhook's position is in the replicated state, so a new leader
// continues where the previous one stopped.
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
	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// Intervals and limits of the Sender.
const (
	scanInterval         = time.Minute    // between scans of all webhooks, which need no Notify
	scanBatchSize        = 500            // accounts
	maxHealthyRequests   = 64             // concurrent requests to responsive webhooks
	maxUnhealthyRequests = 32             // concurrent requests to failing or slow webhooks
	addrCacheTTL         = time.Minute    // how long the cluster's addresses are cached
	maxCachedAddrs       = 4096           // addresses carried over from earlier lookups
	addrRetention        = 24 * time.Hour // how long an address is kept after it was last seen
)

// Deps holds the dependencies of a Sender.
type Deps struct {
	Host   host.Host
	Reader events.Reader

	// Ready returns an error if event commands cannot be proposed. Propose proposes one.
	Ready   func() error
	Propose func(context.Context, events.Command) (events.Result, error)
	// NotifyStopped queues the notice about a stopped webhook and marks it as sent. It returns mail.NotFound if the
	// notice was already sent.
	NotifyStopped func(context.Context, *events.Hook) error
	// IsFrozen reports whether an account is not open in this cluster, so that its events are not sent. It may be nil.
	IsFrozen func(mail.Login) bool
	// EncodeEvent returns an event in the API's format.
	EncodeEvent func(mail.Login, *events.Event) []byte
	// ClusterAddrs returns the cluster's own IP addresses.
	ClusterAddrs func(context.Context) ([]netip.Addr, error)

	Now       func() mail.Time
	Log       *slog.Logger
	Metrics   *metric.Registry
	Clustered bool // there are other nodes, so delivery waits for SetLeader(true)
}

// Sender delivers events to webhooks. Each node has one, created by New.
type Sender struct {
	deps      Deps
	settings  atomic.Pointer[settings]
	addrCache atomic.Pointer[addrCache]
	isLeader  atomic.Bool
	wake      chan struct{} // capacity 1
	done      chan struct{} // closed when Run returns

	healthySlots, unhealthySlots chan struct{} // semaphores for concurrent requests

	attempts *prometheus.CounterVec
	hooks    *prometheus.GaugeVec
	lag      prometheus.Gauge

	mu           sync.Mutex // guards the fields below; never held while blocking
	changed      map[mail.Login]bool
	workers      map[events.HookID]chan struct{} // wake channel of each running worker; capacity 1
	waiters      map[mail.Login]*waiters
	manualActive map[mail.Login]bool
}

// settings is a Config and the transport built from it.
type settings struct {
	Config
	transport *http.Transport
}

// addrCache is an immutable snapshot of the cluster's addresses.
type addrCache struct {
	addrs     []netip.Addr
	lastSeen  map[netip.Addr]time.Time // when Deps.ClusterAddrs last returned each address
	fetchedAt time.Time
}

// New returns a Sender and registers its metrics.
func New(c Config, d Deps) (*Sender, error) {
	s := &Sender{deps: d, wake: make(chan struct{}, 1), done: make(chan struct{}), healthySlots: make(chan struct{}, maxHealthyRequests), unhealthySlots: make(chan struct{}, maxUnhealthyRequests),
		changed: map[mail.Login]bool{}, workers: map[events.HookID]chan struct{}{}, waiters: map[mail.Login]*waiters{}, manualActive: map[mail.Login]bool{},
		attempts: d.Metrics.CounterVecWithValues("webhook_deliveries_total", "Webhook deliveries, by outcome: taken (2xx), refused (any other status), unanswered or barred (the address is not public).",
			"outcome", "taken", "refused", "unanswered", "barred"),
		hooks: d.Metrics.GaugeVec("webhooks", "Webhooks, by state: active, failing, given-up or gone. Nonzero only on the leader.", "state"),
		lag:   d.Metrics.Gauge("webhook_lag_seconds", "Age of the oldest event pending for a healthy webhook. Nonzero only on the leader.")}
	s.updateGauges(nil, 0)
	s.isLeader.Store(!d.Clustered)
	return s, s.SetConfig(c)
}

// SetConfig applies a new configuration. After an error the old one stays in effect.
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

// SetLeader sets whether this node is the leader, which delivers to webhooks.
func (s *Sender) SetLeader(isLeader bool) {
	s.isLeader.Store(isLeader)
	concurrent.Signal(s.wake)
}

// Notify signals that an account has a new event or that its webhooks have changed. It does not block.
func (s *Sender) Notify(login mail.Login) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.waiters[login]; w != nil {
		close(w.changed)
		delete(s.waiters, login)
	}
	if s.isLeader.Load() {
		s.changed[login] = true
		concurrent.Signal(s.wake)
	}
}

// clusterAddrs returns the cluster's addresses. The result is cached for all webhooks, so the lookup ignores the
// caller's deadline. A node or host name that is not responding keeps its previous addresses for addrRetention.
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
	s.mu.Lock() // concurrent lookups merge their results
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

// Run delivers events whenever this node is the leader, until ctx is done.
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

// runLeader starts workers for webhooks with pending work, until this node loses leadership or ctx is done.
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

// scanAll scans all webhooks for work that Notify did not signal, and updates the gauges.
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

// scanAccount wakes the running workers of an account's webhooks, and starts one for each other webhook with
// pending work.
func (s *Sender) scanAccount(ctx context.Context, workers *sync.WaitGroup, login mail.Login) (*events.Feed, []*events.Hook, error) {
	f, err := s.deps.Reader.Feed(login)
	if err != nil {
		return nil, nil, ignoreLostRace(err)
	}
	if s.deps.IsFrozen != nil && s.deps.IsFrozen(login) {
		return f, nil, nil
	}
	hooks, err := s.deps.Reader.Hooks(f)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range hooks {
		if wake := s.workers[h.ID()]; wake != nil {
			concurrent.Signal(wake)
		} else if h.NoticePending || h.StopReason == "" && h.Position != f.Last {
			wake = make(chan struct{}, 1)
			s.workers[h.ID()] = wake
			workers.Go(func() { s.runWorker(ctx, h.ID(), wake) })
		}
	}
	return f, hooks, err
}

// ignoreLostRace returns nil for mail.NotFound and mail.Conflict, which indicate a concurrent change, and err
// otherwise.
func ignoreLostRace(err error) error {
	if kind := mail.KindOf(err); kind == mail.NotFound || kind == mail.Conflict {
		return nil
	}
	return err
}

// Expire deletes the events that exceed the configured age or count. The leader calls it during housekeeping.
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
