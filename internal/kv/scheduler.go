package kv

import (
	"strings"

	"github.com/cockroachdb/pebble/v2"
)

// scheduler starts pebble's compactions, and works around a panic in pebble 2.1.7: a manual compaction that is
// canceled while it waits for a slot stays in pebble's cache of picked compactions, and an assertion fails when the
// slot becomes free.
type scheduler struct{ pebble.CompactionScheduler }

// newScheduler returns the scheduler for one database. It wraps the only scheduler that pebble exports.
// Unlike the default, that one does not poll for a higher concurrency limit, so the limit must be constant.
func newScheduler() scheduler {
	return scheduler{pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest()}
}

// Register implements pebble.CompactionScheduler.
func (s scheduler) Register(goroutines int, db pebble.DBForCompaction) {
	s.CompactionScheduler.Register(goroutines, scheduledDB{db})
}

// scheduledDB is a database that skips canceled compactions.
type scheduledDB struct{ pebble.DBForCompaction }

// Schedule implements pebble.DBForCompaction. When the assertion fails, pebble has dropped the canceled compaction
// and released its locks, so a second call picks the next compaction.
func (db scheduledDB) Schedule(grant pebble.CompactionGrantHandle) (started bool) {
	defer func() {
		p := recover()
		if err, ok := p.(error); ok && strings.HasPrefix(err.Error(), "did not find manual compaction") {
			started = db.Schedule(grant)
		} else if p != nil {
			panic(p)
		}
	}()
	return db.DBForCompaction.Schedule(grant)
}
