package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/ownership"
	"bsmtpd/mail"
)

const (
	// pollInterval is the longest time between two checks of the schedule. It is also the delay after a start, so
	// that a server that keeps restarting does not begin a backup each time.
	pollInterval = time.Minute
	maxRetry     = time.Hour // the retry interval doubles from pollInterval up to this
)

// scheduledJobs is what the scheduler runs.
type scheduledJobs interface {
	// newestIn returns this cluster's newest backup of period p in the configured repository, or nil.
	newestIn(ctx context.Context, p period) (*wire.Backup, error)
	backup(ctx context.Context) (wire.Backup, error)
	prune(ctx context.Context) error
	isBackingUp() bool // to the configured repository
}

// scheduler makes one backup per period in the whole cluster. It stores nothing: the repository shows whether a
// period has its backup, and the other nodes report what they did and intend to do. Of the nodes that have a schedule
// and have not failed in this period, the first by name makes the backup. The same node therefore makes it each time,
// which keeps the backups incremental if each node has its own repository.
type scheduler struct {
	node   string
	config func() Config
	now    func() time.Time
	jobs   scheduledJobs
	peers  func(ctx context.Context, at time.Time) []peerStatus // the reachable ones
	log    *slog.Logger

	onFailure  func(operation string)
	keyChanged func() bool // reports whether a key change calls for a backup outside the schedule

	mu       sync.Mutex  // guards the fields below
	done     period      // the last period that needs no more work
	last     wire.Backup // the newest known backup in this node's repository
	failure  failure     // of the last attempt
	attempts int         // consecutive failures
	pruneErr error       // of the last attempt
}

// failure is a failed attempt at a scheduled backup.
type failure struct {
	err        error
	at         time.Time
	unreadable bool // the repository could not be listed, so no backup was attempted
}

// run follows the schedule until ctx is canceled.
func (s *scheduler) run(ctx context.Context, wake <-chan struct{}) {
	timer := time.NewTimer(s.pollInterval())
	defer timer.Stop()
	for {
		var due <-chan time.Time
		if s.config().IsScheduled() || s.keyChanged() {
			due = timer.C
		}
		select {
		case <-ctx.Done():
			return
		case <-wake:
		case <-due:
		}
		timer.Reset(s.step(ctx))
	}
}

func (s *scheduler) pollInterval() time.Duration {
	if every := s.config().Interval; every > 0 {
		return min(pollInterval, every/4)
	}
	return pollInterval
}

// step does what is due, and returns the time until the next step.
func (s *scheduler) step(ctx context.Context) time.Duration {
	cfg, now := s.config(), s.now()
	if s.keyChanged() {
		return s.backUpWithNewKey(ctx)
	}
	if !cfg.IsScheduled() {
		return pollInterval
	}
	current := cfg.periodAt(now)
	s.mu.Lock()
	done := s.done == current
	s.mu.Unlock()
	if done {
		return min(pollInterval, current.end.Sub(now))
	}
	peers := summarizePeers(s.peers(ctx, now), s.node, current)
	if peers.running || s.jobs.isBackingUp() {
		return s.pollInterval()
	}
	newest, err := s.jobs.newestIn(ctx, current)
	switch {
	case err != nil:
		return s.fail(ctx, failure{err: err, unreadable: true})
	case newest != nil:
		s.complete(ctx, current, *newest)
	case peers.done:
		s.recordPeerBackup(current)
	case !peers.preferred:
		return s.backUp(ctx, current)
	}
	return min(s.pollInterval(), current.end.Sub(now))
}

// backUp makes the backup of period p, and returns the time until the next step.
func (s *scheduler) backUp(ctx context.Context, p period) time.Duration {
	b, err := s.jobs.backup(ctx)
	switch {
	case err == nil:
		s.complete(ctx, p, b)
		return 0
	case errors.Is(err, errBackupRunning):
		return s.pollInterval()
	}
	wait := s.fail(ctx, failure{err: err})
	if mail.KindOf(err) == mail.LowSpace { // expired backups and the remains of this one may hold the space
		s.prune(ctx)
	}
	return wait
}

// backUpWithNewKey makes a backup at once, because the operator is about to remove the key of the earlier ones. It
// returns the time until the next step.
func (s *scheduler) backUpWithNewKey(ctx context.Context) time.Duration {
	if summarizePeers(s.peers(ctx, s.now()), s.node, period{}).running { // that backup may have the new key
		return s.pollInterval()
	}
	b, err := s.jobs.backup(ctx)
	switch {
	case err == nil:
		s.recordBackup(b)
	case !errors.Is(err, errBackupRunning):
		wait := s.fail(ctx, failure{err: err})
		if mail.KindOf(err) == mail.LowSpace && s.config().IsScheduled() {
			s.prune(ctx)
		}
		return wait
	}
	return s.pollInterval()
}

// complete ends the work for period p, which has the backup b. The node that made b prunes, also if it was restarted
// in between or an operator requested b.
func (s *scheduler) complete(ctx context.Context, p period, b wire.Backup) {
	s.recordBackup(b)
	if b.Node == s.node {
		s.prune(ctx)
	} else {
		s.recordPrune(nil)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.done = p
}

func (s *scheduler) prune(ctx context.Context) {
	err := s.jobs.prune(ctx)
	if ctx.Err() != nil {
		return
	}
	if s.recordPrune(err); err != nil {
		s.onFailure(operationPrune)
		s.log.Error("cannot prune old backups; will retry after the next scheduled backup", "error", err)
	}
}

// fail records a failed attempt, and returns the time until the next one.
func (s *scheduler) fail(ctx context.Context, f failure) time.Duration {
	if ctx.Err() != nil {
		return pollInterval
	}
	s.onFailure(operationBackup)
	wait, limit := s.pollInterval(), min(maxRetry, max(s.config().Interval, s.pollInterval()))
	f.at = s.now()
	s.mu.Lock()
	for range s.attempts {
		wait = min(2*wait, limit)
	}
	if wait < limit {
		s.attempts++
	}
	s.failure = f
	s.mu.Unlock()
	s.log.Error("scheduled backup failed", "error", f.err, "retry_in", wait)
	return wait
}

// recordBackup records that this node's repository has a new backup, scheduled or not.
func (s *scheduler) recordBackup(b wire.Backup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last, s.failure, s.attempts = b, failure{}, 0
}

// recordPeerBackup records that another node has made the backup of p. If this node's own backup failed in p, the
// warning stays until the next period, because the cause is still there.
func (s *scheduler) recordPeerBackup(p period) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.done, s.attempts, s.pruneErr = p, 0, nil
	if s.failure.unreadable || !p.contains(s.failure.at) {
		s.failure = failure{}
	}
}

// recordPrune records the outcome of pruning this node's repository.
func (s *scheduler) recordPrune(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pruneErr = err
}

// status returns this node's status for a peer whose clock shows at.
func (s *scheduler) status(at time.Time) peerStatus {
	cfg, running := s.config(), s.jobs.isBackingUp()
	s.mu.Lock()
	defer s.mu.Unlock()
	out := peerStatus{Node: s.node, Running: running, Last: s.last.At}
	if cfg.IsScheduled() {
		p := cfg.periodAt(at)
		out.Due = s.done != p && !p.contains(s.failure.at)
	}
	return out
}

// warnings describes the failures that need an operator's attention.
func (s *scheduler) warnings() (out []string) {
	if !s.config().IsScheduled() && !s.keyChanged() {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// A copy has a warning of its own, which ends with an adoption.
	if s.failure.err != nil && !errors.Is(s.failure.err, ownership.ErrCopy) {
		out = append(out, fmt.Sprintf("the scheduled backup failed at %s: %v", s.failure.at.UTC().Format(time.RFC3339), s.failure.err))
	}
	if s.pruneErr != nil && !errors.Is(s.pruneErr, ownership.ErrCopy) {
		out = append(out, fmt.Sprintf("old backups could not be pruned: %v", s.pruneErr))
	}
	return out
}
