// Package raftlog is the Raft log on this node's disk: its files, how far they were synced,
// and what is to be said of one that was damaged or not written to its end.
//
// raft-wal keeps the list of the files, and they have its form; what it leaves to be desired is made up for here. See
// doc/design/storage.md.
package raftlog

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/fulldisk"
	"bsmtpd/host"
	"bsmtpd/mail"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/types"
)

// Options say how a log is kept, and who is told what.
type Options struct {
	FS           host.FS
	Keys         *atrest.Keys // nil: nothing is encrypted
	Dir          string
	SegmentBytes int    // bytes of a file: see SegmentBytes
	LastIndex    uint64 // the last entry, as Checked.Last gives it
	SingleNode   bool   // entries are not read again soon: there is nobody to send them to
	Retrier      *fulldisk.Retrier
	Logger       hclog.Logger

	// FatalError is why the node writes nothing any more; nil: it does. Fail is told of an error
	// after which nobody knows what the disk holds.
	FatalError func() error
	Fail       func(error)

	// Compact sees to it that nobody needs the entries up to one, and cuts off as many of their
	// files as may go (TruncateFront).
	Compact func(last uint64) error

	// OnStored is told how long it took to make so many entries durable.
	OnStored func(entries int, elapsed time.Duration)
}

// Log is the log on disk. An error while writing to it is never retried:
// after a failed fsync nobody knows what the disk holds, so the node stops.
type Log struct {
	*wal.WAL
	opts Options

	// Writing is under way while entries are made durable.
	Writing fulldisk.Stopwatch

	// sem holds a token while the log is changed. raft-wal has a mutex for that; who
	// waits for it in a simulation, while another waits for a slow disk, would stop
	// the world.
	sem chan struct{} // 1 deep

	segments *segmentFiler
	meta     *metaFile
	marker   *syncMarker
	recent   entryCache

	superseded atomic.Pointer[supersededTail] // nil: no snapshot has, or the log has gone on since
}

var _ raft.LogStore = (*Log)(nil)

// Open opens a log that was checked and mended.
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
	if last, err := l.LastIndex(); err != nil || last != o.LastIndex { // what follows would be written over
		return nil, errors.Join(fmt.Errorf("open the Raft log in %s: it ends with entry %d, but ended with entry %d when it was checked", o.Dir, last, o.LastIndex), err, l.Close())
	}
	return l, nil
}

// Close closes the files.
func (l *Log) Close() error { return errors.Join(l.WAL.Close(), l.marker.Close()) }

// Run notes durably, every now and then, how far the log is synced, until stop is closed.
func (l *Log) Run(stop <-chan struct{}) { l.marker.run(stop) }

// CheckDir is an error once the files cannot be found where they were.
func (l *Log) CheckDir() error { return l.marker.checkExists() }

// StoreLog implements raft.LogStore.
func (l *Log) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs implements raft.LogStore: durable when it returns.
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
		l.recent.add(logs)
	}
	l.marker.record(logs[len(logs)-1].Index)
	l.opts.OnStored(len(logs), time.Since(start))
	return nil
}

// store lets raft-wal see to the order of the entries and of the files, and keeps their data from it.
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

// remove cuts entries off the log.
func (l *Log) remove(first, last uint64) error {
	l.recent.reset()
	return l.withLock(func() error { return l.WAL.DeleteRange(first, last) })
}

// TruncateFront removes all entries up to one, which is the last of its file.
func (l *Log) TruncateFront(last uint64) error {
	first, err := l.FirstIndex()
	if err != nil {
		return err
	}
	return l.remove(first, last)
}

// SealedSegments gives the files that take no more entries, the oldest first, and how many there are
// in all.
func (l *Log) SealedSegments() (sealed []types.SegmentInfo, total int) { return l.meta.sealed() }

// Tail is the file that takes entries; false: the next one is being begun.
func (l *Log) Tail() (types.SegmentInfo, bool) { return l.meta.tail() }

// RequestSeal lets that file end with the next entries, however empty it is.
func (l *Log) RequestSeal() { l.segments.sealRequested.Store(true) }

// DeleteRange implements raft.LogStore. From the front less may be cut than is asked
// for: see Options.Cut.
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

// lastAfterTruncate is the last entry of a log that begins with one and is cut off from
// another on; 0: it has none any more.
func lastAfterTruncate(logFirst, first uint64) uint64 {
	if first <= logFirst {
		return 0
	}
	return first - 1
}
