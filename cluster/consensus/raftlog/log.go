// Package raftlog stores a node's Raft log on disk, records how far it has been synced, and detects corruption and
// torn writes.
//
// [Log] and [StableStore] implement Raft's storage interfaces. [Check] inspects a log before it is opened, and
// returns a [CheckResult]. [Reader] reads one segment file, and [Salvager] recovers entries from a damaged log.
//
// The raft-wal library maintains the list of segments and defines their format. This package supplies the checks,
// crash recovery and encryption that it lacks. See doc/design/storage.md.
package raftlog

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/host"
	"bsmtpd/mail"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/types"
)

// Options holds the settings and callbacks of a Log.
type Options struct {
	FS           host.FS
	Keys         *atrest.Keys // nil disables encryption
	Dir          string
	SegmentBytes int    // segment file size; see the function SegmentBytes
	LastIndex    uint64 // the result of CheckResult.Last
	SingleNode   bool   // disables the entry cache, because there are no followers to replicate to
	Retrier      *fulldisk.Retrier
	Logger       hclog.Logger

	// FatalError returns the error that has stopped the node from writing, or nil. Fail is called with an error
	// that leaves the contents of the disk unknown.
	FatalError func() error
	Fail       func(error)

	// Compact ensures that the entries up to last are no longer needed, and removes as many of their segments as
	// possible with TruncateFront.
	Compact func(last uint64) error

	// OnStored is called after each batch with the number of entries and the time it took to make them durable.
	OnStored func(entries int, elapsed time.Duration)
}

// Log is the Raft log on disk. A write error is never retried: after a failed fsync the contents of the disk are
// unknown, so the node stops.
type Log struct {
	*wal.WAL
	opts Options

	// Writing runs while entries are being written and synced.
	Writing fulldisk.Stopwatch

	// sem serializes changes to the log. raft-wal has its own mutex, but in a simulation a goroutine that waits for
	// a mutex while its holder waits for a slow disk would stop the simulated clock.
	sem chan struct{} // capacity 1

	segments *segmentFiler
	meta     *metaFile
	marker   *syncMarker
	cache    entryCache

	superseded atomic.Pointer[supersededTail] // non-nil only between MarkSuperseded and the next append
}

var _ raft.LogStore = (*Log)(nil)

// Open opens a log. The caller must have run Check and CheckResult.Repair.
func Open(o Options) (*Log, error) {
	l := &Log{opts: o, sem: make(chan struct{}, 1), meta: &metaFile{fs: o.FS, retrier: o.Retrier}}
	var err error
	if l.marker, err = openMarker(o.FS, o.Dir, o.LastIndex, func(err error) { o.Fail(fmt.Errorf("record the Raft log's sync position: %w", err)) }); err != nil {
		return nil, fmt.Errorf("open the Raft log in %s: %w", o.Dir, err)
	}
	l.segments = newSegmentFiler(walFS{o.FS, int64(o.SegmentBytes), o.Retrier}, o.Dir, o.Keys)
	l.WAL, err = wal.Open(o.Dir, wal.WithSegmentFiler(l.segments), wal.WithMetaStore(l.meta),
		wal.WithSegmentSize(o.SegmentBytes), wal.WithLogger(o.Logger))
	if err != nil {
		return nil, fmt.Errorf("open the Raft log in %s: %w", o.Dir, errors.Join(err, l.marker.Close()))
	}
	if last, err := l.LastIndex(); err != nil || last != o.LastIndex { // later entries would be overwritten
		return nil, errors.Join(fmt.Errorf("open the Raft log in %s: it ends with entry %d, but ended with entry %d when it was checked", o.Dir, last, o.LastIndex), err, l.Close())
	}
	return l, nil
}

// Close closes the segments and the sync marker.
func (l *Log) Close() error { return errors.Join(l.WAL.Close(), l.marker.Close()) }

// Run periodically flushes the sync marker to disk until stop is closed.
func (l *Log) Run(stop <-chan struct{}) { l.marker.run(stop) }

// CheckDir returns an error if the log's directory was removed, moved or unmounted.
func (l *Log) CheckDir() error { return l.marker.checkExists() }

// StoreLog implements raft.LogStore.
func (l *Log) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs implements raft.LogStore. The entries are durable when it returns.
func (l *Log) StoreLogs(logs []*raft.Log) error {
	if err := l.opts.FatalError(); err != nil {
		return err
	}
	if l.opts.Retrier.IsAborted() {
		return mail.ErrEnding
	}
	start := time.Now()
	l.Writing.Start()
	defer l.Writing.Stop()
	if err := l.withLock(func() error { return l.store(logs) }); err != nil {
		if !l.opts.Retrier.AbortIfStopping(err) {
			l.opts.Fail(fmt.Errorf("write the Raft log: %w", err))
		}
		return err
	}
	l.superseded.Store(nil)
	if !l.opts.SingleNode {
		l.cache.add(logs)
	}
	l.marker.record(logs[len(logs)-1].Index)
	l.opts.OnStored(len(logs), time.Since(start))
	return nil
}

// store appends entries through raft-wal, which enforces their order and rotates segments. raft-wal receives only
// stubs, and the data reaches the writer through segmentFiler.pending.
func (l *Log) store(logs []*raft.Log) error {
	stubs := make([]*raft.Log, len(logs))
	for i, e := range logs {
		stubs[i] = &raft.Log{Index: e.Index}
	}
	l.segments.pending = logs
	defer func() { l.segments.pending = nil }()
	return l.WAL.StoreLogs(stubs)
}

func (l *Log) withLock(fn func() error) error {
	l.sem <- struct{}{}
	defer func() { <-l.sem }()
	return fn()
}

// remove deletes the entries from first to last, inclusive.
func (l *Log) remove(first, last uint64) error {
	l.cache.reset()
	return l.withLock(func() error { return l.WAL.DeleteRange(first, last) })
}

// TruncateFront removes all entries up to and including last, which is the last index of a segment.
func (l *Log) TruncateFront(last uint64) error {
	first, err := l.FirstIndex()
	if err != nil {
		return err
	}
	return l.remove(first, last)
}

// SealedSegments returns the sealed segments, oldest first, and the total number of segments.
func (l *Log) SealedSegments() (sealed []types.SegmentInfo, total int) { return l.meta.sealed() }

// Tail returns the segment that receives new entries. It returns false while the next segment is being created.
func (l *Log) Tail() (types.SegmentInfo, bool) { return l.meta.tail() }

// RequestSeal causes the next write to seal the tail segment, even if it is not full.
func (l *Log) RequestSeal() { l.segments.sealRequested.Store(true) }

// DeleteRange implements raft.LogStore. At the front of the log it may remove fewer entries than requested; see
// Options.Compact.
func (l *Log) DeleteRange(first, last uint64) error {
	logLast, err := l.LastIndex()
	switch {
	case err != nil:
	case first > logLast:
		return nil
	case last >= logLast:
		var logFirst uint64
		if logFirst, err = l.FirstIndex(); err == nil {
			err = l.marker.rewind(lastAfterTruncate(logFirst, first))
		}
		if err == nil {
			err = l.remove(first, last)
		}
	default:
		err = l.opts.Compact(last)
	}
	if err != nil && !errors.Is(err, wal.ErrClosed) {
		l.opts.Fail(fmt.Errorf("truncate the Raft log: %w", err))
	}
	return err
}

// lastAfterTruncate returns the last index of a log that starts at logFirst, once the entries from first onward are
// removed. It returns 0 if none remain.
func lastAfterTruncate(logFirst, first uint64) uint64 {
	if first <= logFirst {
		return 0
	}
	return first - 1
}
