// Package offload moves message bodies to an object store and back, and deletes the objects that are no longer needed.
// A [Service] runs on every node and holds its access to the store. The leader does the work, with the commands of
// spool/body. See doc/design/object-storage.md.
//
// Its files, by topic:
//
//	settings and a node's access    config access
//	ownership of the prefix         marker owner adopt
//	operators' requests             control status rpc
//	the leader's loops              leader
//	upload                          backlog upload packer
//	compaction and deletion         compact collect
//	drain                           drain
package offload

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// recheckInterval is the time before a failed check of the access is repeated.
const recheckInterval = 5 * time.Second

// Cluster is the part of cluster.Node that a Service uses.
type Cluster interface {
	command.Proposer
	Spool() spool.Reader
	Now() mail.Time
	CatchUp(context.Context) error
	CommonProtocol() (int, error)
	AppliedIndex() uint64
	Identity() datadir.Identity
	Leader() string
	PeerNames() []string
	Client() *http.Client
	IsCopyingState() bool
	ReclaimOffloaded()
}

// Disk is the space on a node's data file system, in bytes.
type Disk struct {
	Total   int64 `json:"total"` // 0 if it is unknown
	Free    int64 `json:"free"`
	Reserve int64 `json:"reserve"` // new mail is deferred if less is free
}

// Deps holds the dependencies of a Service.
type Deps struct {
	Host    host.Host
	Node    string
	Getenv  func(string) string // may be nil
	Disk    func() Disk
	Log     *slog.Logger
	Metrics *metric.Registry

	// Summarize returns the summary of a body for body.PutSummaries, or nil if it has none. If Summarize is nil, no
	// summaries are stored.
	Summarize func(body io.Reader, quarantined bool) ([]byte, error)

	// PollInterval is the time between two checks for work. The default is a second.
	PollInterval time.Duration

	// Open replaces the function Open if it is not nil.
	Open func(Config) (objstore.Store, error)
}

// base holds what all parts of a Service share.
type base struct {
	deps    Deps
	log     *slog.Logger
	cluster Cluster
	access  access
	metrics metrics

	randomMu sync.Mutex // guards random
	random   io.Reader  // nil until it is needed
}

func (b *base) bodies() body.Reader { return b.cluster.Spool().Bodies() }

func (b *base) record() (body.ObjectStore, error) { return b.bodies().ObjectStore() }

func (b *base) fillRandom(p []byte) {
	b.randomMu.Lock()
	defer b.randomMu.Unlock()
	if b.random == nil {
		b.random = host.RandReader(b.deps.Host.Rand("object-store"))
	}
	b.random.Read(p) // never fails
}

func (b *base) randomText() string {
	var p [16]byte
	b.fillRandom(p[:])
	return hex.EncodeToString(p[:])
}

// Service is one node's part of object storage. Its methods work on any node.
type Service struct {
	base
	owner    owner
	ages     ages
	isLeader atomic.Bool
	leader   atomic.Pointer[leader] // nil unless the leader's loops are running

	leaderWake chan struct{} // capacity 1; signaled when the leadership or the settings change
	watchWake  chan struct{} // capacity 1; signaled when the settings change
	checkWake  chan struct{} // likewise
}

// New returns a Service. Until Attach is called, only Store, CacheBytes and SetConfig may be used.
func New(cfg Config, deps Deps) *Service {
	s := &Service{leaderWake: make(chan struct{}, 1), watchWake: make(chan struct{}, 1), checkWake: make(chan struct{}, 1)}
	deps.PollInterval = cmp.Or(deps.PollInterval, time.Second)
	s.deps, s.log = deps, deps.Log
	if s.access.cfg, s.access.open = cfg, deps.Open; deps.Open == nil {
		s.access.open = func(cfg Config) (objstore.Store, error) { return Open(deps.Host, cfg, deps.Getenv) }
	}
	s.owner.base, s.owner.lock = &s.base, make(chan struct{}, 1)
	return s
}

// Attach connects the Service to its cluster. That is a separate step, because the cluster reads bodies from Store.
// lostElsewhere returns an error if something other than the store shows that another copy of the cluster is the owner.
func (s *Service) Attach(c Cluster, lostElsewhere func() error) {
	s.cluster, s.owner.lostElsewhere = c, lostElsewhere
	s.registerMetrics(s.deps.Metrics)
}

// SetConfig applies new settings.
func (s *Service) SetConfig(cfg Config) {
	s.access.setConfig(cfg)
	concurrent.Signal(s.leaderWake)
	concurrent.Signal(s.watchWake)
	concurrent.Signal(s.checkWake)
}

// SetLeader starts or stops the leader's work. It does not block.
func (s *Service) SetLeader(isLeader bool) {
	s.isLeader.Store(isLeader)
	concurrent.Signal(s.leaderWake)
}

// Store returns a read-only view of the configured store. It fails if there is none, or if it is known not to be the
// cluster's. It sends no request.
func (s *Service) Store() (objstore.Store, error) {
	store, err := s.access.forReading()
	if err != nil {
		return nil, err
	}
	return objstore.ReadOnly(store), nil
}

// CacheBytes returns the setting for the size of the cache.
func (s *Service) CacheBytes() int64 { return int64(s.access.config().CacheSize) }

// Check tests this node's access to the store. Unless the store is disabled, that includes the marker.
func (s *Service) Check(ctx context.Context) error {
	record, err := s.record()
	if err != nil {
		return err
	}
	if record.Mode != body.StoreOff {
		store, _, err := s.access.check(ctx, record)
		if errors.Is(err, errNoMarker) && store.String() == record.Location {
			return objscan.NoMarkerError{Err: err}
		}
		return operatorError(err)
	}
	store, err := s.access.current()
	if err == nil {
		_, err = readMarker(ctx, store)
	}
	if errors.Is(err, errNoMarker) {
		return nil
	}
	return operatorError(err)
}

// Run does the background work until ctx is canceled. Without settings it does nothing.
func (s *Service) Run(ctx context.Context) error {
	record, _ := s.record() // the loops report an error
	s.owner.startToken.Store(&record.NextToken)
	var wg sync.WaitGroup
	wg.Go(func() { s.watch(ctx) })
	wg.Go(func() { s.monitorAccess(ctx) })
	for ctx.Err() == nil {
		if s.mustLead() {
			s.lead(ctx)
			continue
		}
		select {
		case <-ctx.Done():
		case <-s.leaderWake:
		}
	}
	wg.Wait()
	s.access.close()
	return nil
}

func (s *Service) mustLead() bool { return s.isLeader.Load() && s.access.config().IsSet() }

// lead runs the leader's loops for as long as mustLead is true.
func (s *Service) lead(ctx context.Context) {
	term, cancel := context.WithCancel(ctx)
	l := newLeader(s)
	var wg sync.WaitGroup
	wg.Go(func() { l.run(term) })
	s.leader.Store(l)
	for s.mustLead() && ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-s.leaderWake:
		}
	}
	s.leader.Store(nil)
	cancel()
	wg.Wait()
	if ctx.Err() != nil {
		s.owner.release(ctx)
	}
	s.owner.lease.Store(nil)
}

// watch records the age of the log, and has the disk space of uploaded bodies freed.
func (s *Service) watch(ctx context.Context) {
	var newest body.PackNumber // all packs up to this one were committed or aborted
	var due time.Time          // of a final request
	for {
		cfg := s.access.config()
		var tick <-chan time.Time
		if cfg.IsSet() {
			tick = time.After(s.deps.PollInterval)
			s.ages.sample(s.cluster.AppliedIndex(), cfg.MoveAfter)
			if s.advance(&newest) {
				s.cluster.ReclaimOffloaded()
				due = time.Now().Add(renewInterval)
			} else if !due.IsZero() && time.Now().After(due) { // for the segments that have left the log since
				s.cluster.ReclaimOffloaded()
				due = time.Time{}
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-tick:
		case <-s.watchWake:
		}
	}
}

// advance moves *newest past the packs that are no longer pending, and reports whether one of them is stored.
func (s *Service) advance(newest *body.PackNumber) (stored bool) {
	var err error // the leader's scans report it
	for p := range s.bodies().Packs(*newest, &err) {
		if p.State == body.PackPending {
			break
		}
		*newest, stored = p.Number, stored || p.State == body.PackStored
	}
	return stored
}

// monitorAccess checks this node's access regularly while the store is in use, and at once after a change of the
// settings. On the leader, the renewal of the lease does most of these checks.
func (s *Service) monitorAccess(ctx context.Context) {
	var last time.Time
	var storeID string
	for {
		var tick <-chan time.Time
		if s.access.config().IsSet() {
			tick = time.After(s.deps.PollInterval)
			record, _ := s.record() // Warnings reports an error
			checked, err := s.access.result()
			interval := renewInterval
			if err != nil {
				interval = recheckInterval
			}
			isDue := !checked || record.ID != storeID || time.Since(last) >= interval && (err != nil || s.leader.Load() == nil)
			if record.Mode != body.StoreOff && isDue {
				isNew := record.Token == "" && s.cluster.Now().Sub(record.Since) < requestTimeout
				s.access.checkOrAwait(ctx, record, isNew) // stores its result
				last, storeID = time.Now(), record.ID
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-tick:
		case <-s.checkWake:
		}
	}
}
