// Package mover moves accounts to and from other clusters. [Service] performs the operations of the API, runs each
// outgoing move on the leader, and answers the requests of source clusters. Package account/move stores the phases,
// and cluster/move/transfer exports and imports the data. See doc/design/account-moves.md.
package mover

import (
	"context"
	"encoding/hex"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/move"
	"bsmtpd/api/client"
	"bsmtpd/api/moves"
	"bsmtpd/cluster"
	"bsmtpd/cluster/move/transfer"
	"bsmtpd/cluster/ownership"
	"bsmtpd/host"
	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

const (
	maxCopying      = 4    // accounts whose bodies are copied at the same time
	maxRunningMoves = 1000 // outgoing moves without an outcome

	idBytes, secretBytes = 12, 32
)

// Deps holds the dependencies of a Service.
type Deps struct {
	Host    host.Host
	Cluster *cluster.Node
	Owner   *ownership.Service

	Hosts      func() move.Hosts // this cluster's public names
	CheckSpace func() error      // returns an error if the disk is too full for new mail
	FreeBytes  func() int64

	// ReceiveForwarded handles a request that the source has passed to Forward. It may be nil.
	ReceiveForwarded func(ctx context.Context, ref move.Ref, request io.Reader) ([]byte, error)

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Service moves accounts. Each node has one.
type Service struct {
	deps        Deps
	source      transfer.Source
	destination transfer.Destination
	copySlots   chan struct{}
	wake        chan struct{} // capacity 1; the leadership or a job has changed
	cleanupDue  chan struct{} // capacity 1; an incoming move has an outcome
	failures    prometheus.Counter
	started     time.Time
	survey      survey

	mu         sync.Mutex // guards the fields below
	rng        *rand.Rand
	isLeader   bool
	rescan     bool                // all moves must be read, because the node has become the leader
	changed    map[mail.Login]bool // jobs with a new instruction
	running    map[mail.Login]*runningJob
	transports map[route]*client.Client // for forwarding
}

var _ moves.Service = (*Service)(nil)

type runningJob struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// New returns a Service, which runs no move until Run is called.
func New(d Deps) *Service {
	s := &Service{deps: d, started: time.Now(), source: transfer.Source{Cluster: d.Cluster}, destination: transfer.Destination{Cluster: d.Cluster},
		copySlots: make(chan struct{}, maxCopying), wake: make(chan struct{}, 1), cleanupDue: make(chan struct{}, 1),
		rng: d.Host.Rand("account moves"), changed: map[mail.Login]bool{}, running: map[mail.Login]*runningJob{}, transports: map[route]*client.Client{}}
	s.failures = d.Metrics.Counter("account_move_failures_total", "Failed attempts of this node to continue moving an account to another cluster.")
	d.Metrics.GaugeFunc("account_moves_running", "Accounts that are moving to another cluster. Only the leader reports them.",
		func() float64 { return float64(len(s.runningMoves())) })
	d.Metrics.GaugeFunc("account_move_closed_seconds", "Longest time for which an account that is moving to another cluster has been closed. Only the leader reports it.",
		func() (seconds float64) {
			for _, o := range s.runningMoves() {
				seconds = max(seconds, s.closedFor(o).Seconds())
			}
			return seconds
		})
	return s
}

func (s *Service) moves() move.Reader { return move.Reader{R: s.deps.Cluster.Directory().R} }
func (s *Service) clusterID() string  { return s.deps.Cluster.Identity().Cluster }

func (s *Service) randomText(size int) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := make([]byte, size)
	for i := range b {
		b[i] = byte(s.rng.Uint64())
	}
	return hex.EncodeToString(b)
}

// SetLeader starts or stops the jobs. It does not block.
func (s *Service) SetLeader(isLeader bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isLeader, s.rescan = isLeader, isLeader
	if !isLeader {
		for _, r := range s.running {
			r.cancel()
		}
	}
	concurrent.Signal(s.wake)
}

// JobChanged restarts an account's job, which has a new instruction. It does not block.
func (s *Service) JobChanged(login mail.Login) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.running[login]; r != nil {
		r.cancel()
	}
	if s.isLeader {
		s.changed[login] = true
		concurrent.Signal(s.wake)
	}
}

// Run performs the outgoing moves while this node leads, until ctx is canceled.
func (s *Service) Run(ctx context.Context) error {
	defer s.closeTransports()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { s.runCleanup(ctx) })
	wg.Go(func() { s.keepDestinations(ctx) })
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake:
		}
		for _, login := range s.dueJobs(ctx) {
			s.startJob(ctx, &wg, login)
		}
	}
}

func (s *Service) runCleanup(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.cleanupDue:
		}
		if err := s.CleanUp(ctx); err != nil && ctx.Err() == nil { // the leader's housekeeping tries again
			s.deps.Log.Warn("cannot delete the staged data of an account move", "error", err)
		}
	}
}

// dueJobs returns the accounts whose jobs must be started or restarted.
func (s *Service) dueJobs(ctx context.Context) []mail.Login {
	s.mu.Lock()
	due, rescan, isLeader := s.changed, s.rescan, s.isLeader
	s.changed, s.rescan = map[mail.Login]bool{}, false
	s.mu.Unlock()
	if !isLeader {
		return nil
	}
	if rescan { // a job that this node has not applied yet arrives through JobChanged
		var err error
		for o := range s.moves().ActiveOutgoing(&err) {
			if o.IsRunning() {
				due[o.Login] = true
			}
		}
		if err != nil && ctx.Err() == nil {
			s.deps.Log.Error("cannot read the account moves", "error", err)
		}
		concurrent.Signal(s.cleanupDue)
	}
	return slices.Sorted(maps.Keys(due))
}

// startJob runs an account's job, after the previous one has stopped.
func (s *Service) startJob(parent context.Context, wg *sync.WaitGroup, login mail.Login) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isLeader {
		return
	}
	ctx, cancel := context.WithCancel(parent)
	previous, current := s.running[login], &runningJob{cancel: cancel, done: make(chan struct{})}
	s.running[login] = current
	wg.Go(func() {
		defer close(current.done)
		defer cancel()
		if previous != nil {
			previous.cancel()
			<-previous.done
		}
		if o, record, err := s.load(login); err != nil {
			s.deps.Log.Error("cannot read an account move", "account", login, "error", err)
		} else if o.IsRunning() && record != nil {
			wg.Go(func() { s.keepWhileRunning(ctx, *o) })
			(&job{Service: s, outgoing: *o, record: *record}).run(ctx)
			wg.Go(func() { s.renewAfterHandOver(parent, login) })
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.running[login] == current {
			delete(s.running, login)
		}
	})
}

// load returns an account's latest outgoing move and its job. Either may be nil.
func (s *Service) load(login mail.Login) (*move.Outgoing, *move.Job, error) {
	o, err := s.moves().Outgoing(login)
	if o == nil {
		return nil, nil, err
	}
	record, err := s.moves().Job(o.Ref)
	return o, record, err
}

// runningMoves returns the moves that this node is performing.
func (s *Service) runningMoves() (out []*move.Outgoing) {
	s.mu.Lock()
	logins := slices.Sorted(maps.Keys(s.running))
	s.mu.Unlock()
	for _, login := range logins {
		if o, _ := s.moves().Outgoing(login); o.IsRunning() { // the job logs read errors
			out = append(out, o)
		}
	}
	return out
}

func (s *Service) closedFor(o *move.Outgoing) time.Duration {
	if o.Phase != move.Closed {
		return 0
	}
	return s.deps.Cluster.Now().Sub(o.ClosedAt)
}
