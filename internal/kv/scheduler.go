package kv

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// scheduler starts pebble's compactions, and works around a panic in pebble 2.1.7: a manual compaction that is
// canceled while it waits for a slot stays in pebble's cache of picked compactions, and an assertion fails when the
// slot becomes free.
//
// It also pauses after a compaction has failed on a damaged block. Pebble would repeat it at once, and occupy a core
// until the damage is repaired.
type scheduler struct {
	pebble.CompactionScheduler
	damaged   atomic.Bool // a compaction has just failed
	closed    chan struct{}
	closeOnce sync.Once
}

// damagePause is the time before the next compaction after one has failed on a damaged block.
const damagePause = time.Second

// newScheduler returns the scheduler for one database. It wraps the only scheduler that pebble exports.
// Unlike the default, that one does not poll for a higher concurrency limit, so the limit must be constant.
func newScheduler() *scheduler {
	return &scheduler{CompactionScheduler: pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest(), closed: make(chan struct{})}
}

// onBackgroundError receives the errors of compactions and flushes.
func (s *scheduler) onBackgroundError(err error) {
	if pebble.IsCorruptionError(err) {
		s.damaged.Store(true)
	}
}

// Register implements pebble.CompactionScheduler.
func (s *scheduler) Register(goroutines int, db pebble.DBForCompaction) {
	s.CompactionScheduler.Register(goroutines, scheduledDB{db, s})
}

// Unregister implements pebble.CompactionScheduler.
func (s *scheduler) Unregister() {
	s.closeOnce.Do(func() { close(s.closed) })
	s.CompactionScheduler.Unregister()
}

// TrySchedule implements pebble.CompactionScheduler.
func (s *scheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	ok, grant := s.CompactionScheduler.TrySchedule()
	if !ok {
		return false, nil
	}
	return true, pausingGrant{grant, s}
}

// pausingGrant is a compaction slot that stays occupied for damagePause after a failure.
type pausingGrant struct {
	pebble.CompactionGrantHandle
	scheduler *scheduler
}

// Done implements pebble.CompactionGrantHandle. Pebble holds no lock during the call.
func (g pausingGrant) Done() {
	if g.scheduler.damaged.Swap(false) {
		select {
		case <-time.After(damagePause):
		case <-g.scheduler.closed:
		}
	}
	g.CompactionGrantHandle.Done()
}

// scheduledDB is a database that skips canceled compactions.
type scheduledDB struct {
	pebble.DBForCompaction
	scheduler *scheduler
}

// Schedule implements pebble.DBForCompaction. When the assertion fails, pebble has dropped the canceled compaction
// and released its locks, so a second call picks the next compaction.
func (db scheduledDB) Schedule(grant pebble.CompactionGrantHandle) (started bool) {
	defer func() {
		p := recover()
		if isCanceledCompactionPanic(p) {
			started = db.Schedule(grant)
		} else if p != nil {
			panic(p)
		}
	}()
	return db.DBForCompaction.Schedule(pausingGrant{grant, db.scheduler})
}
