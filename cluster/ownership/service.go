// Package ownership decides which of several servers with the same cluster ID may change things outside the cluster.
// The owner keeps a token both in its replicated state (package claims) and in a [Marker] at each [Place], and replaces
// it before a copy of the state may act on it. See doc/design/ownership.md.
//
// [Service] maintains the markers in backup repositories and at the destinations of account moves. Package offload
// maintains that of the object store, and shares its result with the Service.
package ownership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/ownership/claims"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

const (
	// Interval is the usual time between two checks of a marker by its owner.
	Interval = 15 * time.Second

	// MaxTokenAge is the time after which an idle owner replaces a token. An older copy of its state thus loses even
	// while the owner is down.
	MaxTokenAge = 15 * time.Minute

	warnInterval = 10 * time.Minute // between the log lines about one failing marker

	maxProbation   = 70 * time.Second // the longest LeaseTime, which is that of the object store
	checkTimeout   = 5 * time.Second  // for a check of another place than the one in use
	renewTimeout   = 30 * time.Second
	releaseTimeout = 2 * time.Second

	// copyFile exists in the data directory of a copy, for the commands that work without the server.
	copyFile = "not-owner"

	// Advice is the next step for a server that is not the owner.
	Advice = `if this is the production server, stop any other that started from the same data, and run "bsmtpd cluster adopt"; otherwise stop this server`
)

// ErrCopy is the cause of the errors of a server that is not the owner. They have kind mail.Conflict.
var ErrCopy = errors.New("another server has the same cluster ID and is the owner")

var errStoreLost = copyError("the marker in the object store shows that")

// Cluster is the part of cluster.Node that a Service uses.
type Cluster interface {
	command.Proposer
	CatchUp(context.Context) error
	CommonProtocol() (int, error)
}

// Deps holds the dependencies of a Service.
type Deps struct {
	Host      host.Host
	Cluster   Cluster
	Claims    claims.Reader
	ClusterID string
	DataDir   string
	Log       *slog.Logger

	// KnownUntil returns the time up to which the state knows the backups that were made without a claim.
	KnownUntil func() mail.Time

	// CheckObjectStore reports whether another copy of the cluster owns the object store, and whether a Probation there
	// has yet to show that.
	CheckObjectStore func(context.Context) (isLost, isUndecided bool)
}

// Service is one node's part of ownership. A nil Service owns everything and writes no marker.
type Service struct {
	deps    Deps
	started chan struct{} // closed when start and atStart are set
	start   time.Time
	atStart claims.Ledger

	mu        sync.Mutex // guards the fields below
	rng       *rand.Rand
	places    map[string]*place // by name
	loss      *loss             // nil unless a marker has shown that this is a copy
	storeLost bool              // the last result of Deps.CheckObjectStore
	storeRead time.Time
}

// loss is the evidence that another copy is the owner. It holds until the next adoption, so that an old marker that
// reappears cannot undo it.
type loss struct {
	err     error
	adopted mail.Time // claims.Ledger.Adopted at that time
	theirs  mail.Time // an adoption must be later than this
}

// New returns a Service. Its methods wait until Run is called.
func New(d Deps) *Service {
	return &Service{deps: d, started: make(chan struct{}), rng: d.Host.Rand("ownership"), places: map[string]*place{}}
}

// Run marks the start of the node's work. When ctx is canceled, it notes in the markers that they are no longer
// renewed, so that the next start need not wait.
func (s *Service) Run(ctx context.Context) error {
	if s == nil {
		return nil
	}
	s.start = time.Now()
	s.atStart, _ = s.deps.Claims.Ledger() // each check reports an error
	close(s.started)
	for host.Sleep(ctx, Interval) == nil {
		s.recheckLostStore(ctx)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, p := range s.allPlaces() {
		wg.Go(func() { s.release(ctx, p) })
	}
	wg.Wait()
	return nil
}

func (s *Service) allPlaces() (all []*place) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.places)) {
		all = append(all, s.places[name])
	}
	return all
}

func (s *Service) randomText() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return fmt.Sprintf("%016x", s.rng.Uint64()^uint64(time.Now().UnixNano())) // a simulated host repeats its numbers
}

// Lost returns an error if a repository or a move's destination has shown that this server is a copy. It sends no
// request.
func (s *Service) Lost() error {
	if s == nil {
		return nil
	}
	ledger, err := s.deps.Claims.Ledger()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.loss == nil || err == nil && s.loss.adopted != ledger.Adopted {
		return nil
	}
	return s.loss.err
}

// BackupWarnings describes the problems of the markers that backups depend on, unless Lost does that. It sends no
// request.
func (s *Service) BackupWarnings() (out []string) {
	if s == nil || s.Lost() != nil {
		return nil
	}
	if s.wasStoreLost() {
		return []string{errStoreLost.Error()}
	}
	for _, p := range s.allPlaces() {
		if warning := p.warning.Load(); warning != nil && *warning != "" {
			out = append(out, *warning)
		}
	}
	return out
}

func copyError(evidence string) error {
	return mail.Failf(mail.Conflict, "%w (%s), so this one makes no backups, prunes nothing, moves no account and writes no objects; %s", ErrCopy, evidence, Advice)
}

// lose records that this server is a copy.
func (s *Service) lose(l *loss) {
	isNew := s.Lost() == nil
	s.mu.Lock()
	defer s.mu.Unlock()
	if !isNew {
		s.loss.theirs = max(s.loss.theirs, l.theirs)
		return
	}
	s.loss = l
	s.deps.Log.Error("this server is not the owner", "error", l.err)
	s.writeCopyFile()
}

func (s *Service) writeCopyFile() {
	if err := host.WriteFile(s.deps.Host.FS, s.deps.Host.FS.PathJoin(s.deps.DataDir, copyFile), nil); err != nil {
		s.deps.Log.Warn("cannot record in the data directory that this server is not the owner", "error", err)
	}
}

// removeCopyFile undoes writeCopyFile, unless this server is still a copy.
func (s *Service) removeCopyFile() {
	if s.Lost() != nil {
		return
	}
	if err := s.deps.Host.FS.Remove(s.deps.Host.FS.PathJoin(s.deps.DataDir, copyFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.deps.Log.Warn("cannot record in the data directory that this server is the owner", "error", err)
	}
}

// CheckDataDir returns an error if the server of a data directory has found that it is a copy.
func CheckDataDir(fsys host.FS, dir string) error {
	if _, err := fsys.Stat(fsys.PathJoin(dir, copyFile)); err != nil {
		return nil
	}
	return copyError("as the server of " + dir + " has found")
}

// Check returns an error if any place that this node keeps shows that it is a copy.
func (s *Service) Check(ctx context.Context) error {
	if s == nil {
		return nil
	}
	if err := s.awaitStart(ctx); err != nil {
		return err
	}
	_, err := s.checkOthers(ctx, nil)
	return err
}

// awaitStart waits until Run has started. It fails at once if CheckUpgraded does, because Run waits for the upgrade.
func (s *Service) awaitStart(ctx context.Context) error {
	if err := CheckUpgraded(s.deps.Cluster); err != nil {
		return err
	}
	select {
	case <-s.started:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// checkOthers returns an error if any place shows that this server is a copy. It reads the markers that this process
// has not read yet. A place that does not respond counts as no evidence. isUndecided means that the server is on
// probation in another Archive or in the object store.
func (s *Service) checkOthers(ctx context.Context, current *place) (isUndecided bool, err error) {
	limited, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, p := range s.allPlaces() {
		if kept := p.kept.Load(); p != current && kept != nil && !p.checked.Load() {
			wg.Go(func() { s.read(limited, p, *kept) })
		}
	}
	isStoreLost, isUndecided := s.checkStore(limited)
	wg.Wait()
	for _, p := range s.allPlaces() {
		if p != current && p.kept.Load() != nil && p.waiting.Load() {
			isUndecided = true
		}
	}
	if err := cmp.Or(ctx.Err(), s.Lost()); err != nil || !isStoreLost {
		return isUndecided, err
	}
	return false, errStoreLost
}

// checkStore calls Deps.CheckObjectStore, unless that has recently found nothing wrong.
func (s *Service) checkStore(ctx context.Context) (isLost, isUndecided bool) {
	s.mu.Lock()
	isFresh := !s.storeLost && time.Since(s.storeRead) < 2*Interval
	s.mu.Unlock()
	if isFresh {
		return false, false
	}
	isLost, isUndecided = s.deps.CheckObjectStore(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if isLost && !s.storeLost {
		s.writeCopyFile()
	}
	s.storeLost = isLost
	if !isUndecided {
		s.storeRead = time.Now()
	}
	return isLost, isUndecided
}

func (s *Service) wasStoreLost() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.storeLost
}

// recheckLostStore ends the warning about a lost object store once that has been adopted or disabled.
func (s *Service) recheckLostStore(ctx context.Context) {
	if s.wasStoreLost() {
		s.checkStore(ctx)
	}
}

// CheckUpgraded returns an error of kind mail.Unavailable while a cluster is below the previous release's protocol
// version. It cannot commit a token then, so it must write and delete nothing outside.
func CheckUpgraded(c Cluster) error {
	protocol, err := c.CommonProtocol()
	if err != nil || protocol >= machine.PreviousProtocol {
		return err
	}
	return mail.Fail(mail.Unavailable, "backup repositories, objects and moves are not changed until all nodes are upgraded")
}

// Adopt declares this cluster the owner. Each node takes over a marker when it next reads it, and the previous owner
// then stops.
func (s *Service) Adopt(ctx context.Context, by string) error {
	if s == nil {
		return nil
	}
	c := claims.Adopt{By: by}
	s.mu.Lock()
	if s.loss != nil {
		c.After = s.loss.theirs
	}
	s.mu.Unlock()
	if err := cmp.Or(command.Do(ctx, s.deps.Cluster, c), s.deps.Cluster.CatchUp(ctx)); err != nil {
		return err
	}
	s.removeCopyFile()
	s.deps.Log.Warn("this cluster was declared the owner of its backups, moves and objects", "by", by)
	return nil
}

// RenewAll renews the markers that this node keeps, and returns the failures.
func (s *Service) RenewAll(ctx context.Context) (failures []error) {
	if s == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*checkTimeout)
	defer cancel()
	s.recheckLostStore(ctx)
	places := s.allPlaces()
	failures = make([]error, len(places))
	var wg sync.WaitGroup
	for i, p := range places {
		if kept := p.kept.Load(); kept != nil {
			wg.Go(func() {
				if _, err := s.Confirm(ctx, *kept); err != nil {
					failures[i] = fmt.Errorf("%s: %w", *kept, err)
				}
			})
		}
	}
	wg.Wait()
	return slices.DeleteFunc(failures, func(err error) bool { return err == nil })
}
