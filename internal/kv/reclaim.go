package kv

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Pebble frees the space of deleted records as a side effect of new writes. This file frees it without them, in two
// steps: Store.CompactDeleted drops the deleted records from the tables, which also deletes the blob files that
// have no live value left, and Store.RewriteBlobs shrinks the blob files that are partly deleted.

const (
	// ReclaimDivisor sets when a file is worth rewriting: when at least one part in this many is deleted data.
	// Reclaiming therefore writes at most four bytes for each one that it frees.
	ReclaimDivisor = 5

	// maxCompactionBytes is the most that the compaction of one table can write. Pebble lets a table overlap ten
	// tables of the next level.
	maxCompactionBytes = 11 * targetTableBytes

	defaultGarbageRatio = 0.3 // the deleted share of all blob files above which pebble rewrites some

	blobRewritePoll  = 100 * time.Millisecond
	blobRewriteStall = 30 * time.Second // how long RewriteBlobs waits for the next file
	blobRewritePause = time.Hour        // after a rewrite that has freed nothing
)

// blobPolicy controls pebble's rewriting of blob files.
type blobPolicy struct {
	enabled atomic.Bool             // see canOpenBlobFiles
	target  atomic.Pointer[float64] // replaces defaultGarbageRatio during Store.RewriteBlobs

	futileAt atomic.Pointer[time.Time] // when a rewrite last freed nothing; nil if none has
}

// onRewrite pauses rewriting after a rewrite that has freed nothing. If an excise has cut a table, pebble counts part
// of its blob values as garbage, but a rewrite keeps them all until the table is compacted. Pebble would rewrite the
// same file forever.
func (p *blobPolicy) onRewrite(info pebble.BlobFileRewriteInfo) {
	if info.Err == nil && info.Output.ValueSize >= info.Input.ValueSize {
		p.futileAt.Store(new(time.Now()))
	}
}

func (p *blobPolicy) isPaused() bool {
	at := p.futileAt.Load()
	return at != nil && time.Since(*at) < blobRewritePause
}

// garbageRatio returns the value for pebble.ValueSeparationPolicy.TargetGarbageRatio.
func (p *blobPolicy) garbageRatio() float64 {
	if !p.enabled.Load() || p.isPaused() {
		return 1 // never rewrite blob files
	}
	if target := p.target.Load(); target != nil {
		return min(*target, defaultGarbageRatio)
	}
	return defaultGarbageRatio
}

// CompactDeleted compacts the tables in which enough records of a range are deleted, one at a time, until stop
// returns true. It finds only deletions that have been flushed. It does nothing if the compactions could need more
// than freeBytes of temporary disk space, and then reports false.
func (s *Store) CompactDeleted(ctx context.Context, keys Range, freeBytes int64, stop func() bool) (complete bool, err error) {
	tables, live, err := findDeleted(s, keys)
	if err != nil {
		return false, err
	}
	var worthwhile []Range
	for _, t := range tables {
		dead := int64(float64(t.size) * min(1, float64(t.inline)/float64(t.rawSize)))
		if live -= dead; (dead+t.inBlobs)*ReclaimDivisor >= t.size {
			worthwhile = append(worthwhile, t.keys)
		}
	}
	if len(worthwhile) > 0 && min(live, maxCompactionBytes) > freeBytes {
		return false, nil
	}
	for _, r := range worthwhile {
		if stop() {
			return false, nil
		}
		if err := s.Compact(ctx, r.From, r.To); err != nil {
			return false, wrapDamage(err)
		}
	}
	return true, nil
}

// shadowedTable is a table that holds records for which a newer table has a tombstone.
type shadowedTable struct {
	sortedTable
	inline  int64 // uncompressed bytes of the deleted records in the table
	inBlobs int64 // uncompressed bytes of their values in blob files
}

// findDeleted returns the tables that hold deleted records of a range, in key order and cut to that range, and the
// size of all tables in the range. It reads the tables that have tombstones and the blocks of the deleted records,
// but no blob file.
func findDeleted(s *Store, keys Range) (tables []*shadowedTable, total int64, err error) {
	runs, release := sortedRuns(s)
	defer release()
	for i, run := range runs {
		runs[i] = slices.DeleteFunc(run, func(t sortedTable) bool { return !t.keys.Overlaps(keys) })
		for j := range runs[i] {
			runs[i][j].keys = runs[i][j].keys.intersect(keys)
			total += runs[i][j].size
		}
	}
	runs = slices.DeleteFunc(runs, func(run []sortedTable) bool { return len(run) == 0 })
	found := map[*sortedTable]*shadowedTable{}
	for i := 0; i+1 < len(runs); i++ {
		older := make([]runCursor, len(runs)-i-1)
		for j := range older {
			older[j].tables = runs[i+1+j]
		}
		if err := countShadowed(runs[i], older, found); err != nil {
			return nil, 0, err
		}
	}
	tables = slices.SortedFunc(maps.Values(found), func(a, b *shadowedTable) int { return bytes.Compare(a.keys.From, b.keys.From) })
	return tables, total, nil
}

func (r Range) intersect(o Range) Range {
	return Range{slices.MaxFunc([][]byte{r.From, o.From}, bytes.Compare), slices.MinFunc([][]byte{r.To, o.To}, bytes.Compare)}
}

// countShadowed adds the records of the older runs that the tombstones of a run delete to found. It skips damaged
// blocks.
func countShadowed(run []sortedTable, older []runCursor, found map[*sortedTable]*shadowedTable) error {
	defer func() {
		for i := range older {
			older[i].close()
		}
	}()
	for _, t := range run {
		if t.noTombstones {
			continue
		}
		_, err := t.walk(func(v version) bool {
			for i := 0; v.deleted && i < len(older); i++ {
				older[i].count(v.key, found)
			}
			return true
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// runCursor looks up ascending keys in a sorted run.
type runCursor struct {
	tables []sortedTable // the tables that have not been passed
	reader *tableReader  // of tables[0]; nil until it is needed
}

// count adds the size of the run's record for key, if it has one, to found.
func (c *runCursor) count(key []byte, found map[*sortedTable]*shadowedTable) {
	for len(c.tables) > 0 && bytes.Compare(c.tables[0].keys.To, key) <= 0 {
		c.close()
		c.tables = c.tables[1:]
	}
	if len(c.tables) == 0 || !c.tables[0].keys.Contains(key) {
		return
	}
	t := &c.tables[0]
	if c.reader == nil {
		var err error
		if c.reader, err = t.open(); err != nil { // the table cannot be compacted either
			c.tables = c.tables[1:]
			return
		}
	}
	record := c.reader.SeekGE(key, 0)
	if record == nil || !bytes.Equal(record.K.UserKey, key) {
		return
	}
	if found[t] == nil {
		found[t] = &shadowedTable{sortedTable: *t}
	}
	found[t].inline += int64(len(key))
	if record.V.IsBlobValueHandle() {
		found[t].inBlobs += int64(record.V.Len())
	} else {
		found[t].inline += int64(record.V.Len())
	}
}

func (c *runCursor) close() {
	if c.reader != nil {
		c.reader.close()
		c.reader = nil
	}
}

// RewriteBlobs rewrites the blob files in which enough values are deleted, one at a time, until stop returns true.
// It does nothing if the live part of a file is larger than freeBytes. It reports whether it has finished. Calls
// must not overlap.
func (s *Store) RewriteBlobs(ctx context.Context, freeBytes int64, stop func() bool) (complete bool, err error) {
	plan := s.planBlobRewrite(func(dead, size uint64) bool { return dead*ReclaimDivisor >= size })
	return s.rewriteBlobs(ctx, plan, freeBytes, stop)
}

// blobPlan lists the blob files to rewrite.
type blobPlan struct {
	files        map[uint64]bool // by file number, which a rewrite changes
	garbageRatio float64         // the deleted share of all blob files that remains afterward
	needBytes    int64           // the size of the largest new file
}

// rewriteBlobs carries out a plan, and reports whether nothing is left that pebble is able to do.
//
// Pebble has no call for this. It rewrites the file with the largest deleted share for as long as the deleted share
// of all files is above a target, so rewriteBlobs lowers that target for a while.
func (s *Store) rewriteBlobs(ctx context.Context, plan blobPlan, freeBytes int64, stop func() bool) (complete bool, err error) {
	policy := engineOf(s).blobs
	if len(plan.files) == 0 {
		return true, nil
	}
	if s.CheckBlobFooters(); !policy.enabled.Load() {
		return true, nil
	}
	if plan.needBytes > freeBytes {
		return false, nil
	}
	policy.futileAt.Store(nil) // other files may have become worthwhile
	policy.target.Store(&plan.garbageRatio)
	defer policy.target.Store(nil)
	if err := s.Flush(); err != nil { // pebble picks compactions after a flush
		return false, err
	}
	poll := time.NewTicker(blobRewritePoll)
	defer poll.Stop()
	for rewrites, progressAt := int64(0), time.Now(); !stop(); {
		if count := Metrics(s).Compact.BlobFileRewriteCount; count != rewrites {
			rewrites, progressAt = count, time.Now()
		}
		if !s.hasBlobFile(plan.files) || policy.isPaused() || time.Since(progressAt) > blobRewriteStall {
			return true, nil
		}
		select {
		case <-ctx.Done():
			return false, ctx.Err()
		case <-poll.C:
		}
	}
	return false, nil
}

// planBlobRewrite selects blob files by the bytes of their deleted values and of all their values.
func (s *Store) planBlobRewrite(isSelected func(dead, size uint64) bool) blobPlan {
	version, release := pinVersion(engineOf(s).db, engineOf(s).db.DebugCurrentVersion)
	defer release()
	referenced := map[uint64]uint64{} // bytes by file ID
	for level := range version.Levels {
		for t := range version.Levels[level].All() {
			for _, ref := range t.BlobReferences {
				referenced[uint64(ref.FileID)] += ref.ValueSize
			}
		}
	}
	plan := blobPlan{files: map[uint64]bool{}}
	var total, garbage uint64
	for f := range version.BlobFiles.All() {
		size := f.Physical.ValueSize
		live := min(size, referenced[uint64(f.FileID)])
		if isSelected(size-live, size) {
			plan.files[uint64(f.Physical.FileNum)] = true
			plan.needBytes = max(plan.needBytes, int64(live))
			size = live
		}
		total, garbage = total+size, garbage+size-live
	}
	plan.garbageRatio = float64(garbage+1) / float64(total+1) // one byte of margin for rounding
	return plan
}

// hasBlobFile reports whether one of the given file numbers is still in use.
func (s *Store) hasBlobFile(numbers map[uint64]bool) bool {
	version, release := pinVersion(engineOf(s).db, engineOf(s).db.DebugCurrentVersion)
	defer release()
	for f := range version.BlobFiles.All() {
		if numbers[uint64(f.Physical.FileNum)] {
			return true
		}
	}
	return false
}
