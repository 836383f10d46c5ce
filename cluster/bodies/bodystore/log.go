// Package bodystore reads message bodies from the Raft log. [Log] and [Scanner] read and verify body chunks.
// [Retained] manages the segment files that are kept after log truncation, each described by a [Segment] record.
package bodystore

import (
	"bytes"
	"sync"

	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"
)

// Log reads body chunks from the Raft log and the retained segments. It caches recently applied or read entries,
// because new mail for an online customer is read within milliseconds, and the messages of a queue tend to be
// adjacent in the log.
type Log struct {
	// OnLost is called with the log entry of each lost chunk that a reader finds. It may be nil.
	OnLost func(index uint64)
	// ReadPart is raftlog.Log.ReadPart. If it is nil, whole entries are read, which suits a reader of all mail.
	ReadPart func(index uint64, offset int64, p []byte) error

	source source

	mu        sync.Mutex // guards the fields below
	cache     map[uint64][]byte
	order     []uint64 // keys of cache, oldest first
	bytes     int
	lastIndex uint64 // the entry of the last chunk that was read
	run       int    // consecutive chunks from that entry
}

// Limits of the entry cache.
const (
	maxCacheBytes   = 2 << 20
	maxCacheEntries = 1024
	maxPartialRun   = 3 // consecutive chunks after which the whole entry is read and cached
)

var _ body.Log = (*Log)(nil)

// New returns a Log that reads from log and retained. It calls onDamage for each unreadable chunk. Both retained
// and onDamage may be nil.
func New(log entryReader, retained *Retained, onDamage func(*kv.DamageError)) *Log {
	return &Log{source: source{log, retained, onDamage}, cache: map[uint64][]byte{}}
}

// Cache adds an entry to the cache. The caller must not modify data afterward.
func (l *Log) Cache(index uint64, data []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(data) > maxCacheBytes/2 || l.cache[index] != nil {
		return
	}
	for l.bytes+len(data) > maxCacheBytes || len(l.order) >= maxCacheEntries {
		l.bytes -= len(l.cache[l.order[0]])
		delete(l.cache, l.order[0])
		l.order = l.order[1:]
	}
	l.cache[index] = data
	l.order = append(l.order, index)
	l.bytes += len(data)
}

// readPart returns the verified chunk at p without reading the rest of its entry, or nil if that fails.
func (l *Log) readPart(p body.LogPos) []byte {
	if l.ReadPart == nil || p.Len > body.ChunkBytes {
		return nil
	}
	chunk := make([]byte, p.Len)
	err := l.ReadPart(p.Index, int64(p.Offset), chunk)
	if err != nil && l.source.retained != nil {
		if reader, openErr := l.source.retained.reader(p.Index); openErr == nil {
			defer reader.Release()
			err = reader.ReadPart(p.Index, int64(p.Offset), chunk)
		}
	}
	if err != nil || !p.Matches(chunk) {
		return nil
	}
	return chunk
}

// entry reads and caches the data of a log entry.
func (l *Log) entry(index uint64) ([]byte, error) {
	var buf []byte
	data, err := l.source.data(index, &buf)
	if err == nil {
		data = cloneIfSmall(buf[:cap(buf)], data)
		l.Cache(index, data)
	}
	return data, err
}

// cloneIfSmall copies a chunk that is less than half of its entry. A caller that keeps the chunk, as a delivery
// session does with its next message, would otherwise keep the whole entry in memory.
func cloneIfSmall(entry, chunk []byte) []byte {
	if len(chunk) >= len(entry)/2 {
		return chunk
	}
	return bytes.Clone(chunk)
}

// Chunk implements body.Log. It reports corruption to onDamage as well as returning it.
func (l *Log) Chunk(p body.LogPos) ([]byte, error) {
	l.mu.Lock()
	data := l.cache[p.Index]
	if p.Index != l.lastIndex {
		l.lastIndex, l.run = p.Index, 0
	}
	l.run++
	isSequential := l.run > maxPartialRun
	l.mu.Unlock()
	var err error
	if data == nil && !isSequential {
		if chunk := l.readPart(p); chunk != nil {
			return chunk, nil
		}
	}
	if data == nil {
		data, err = l.entry(p.Index) // also determines the cause of a failure
	}
	chunk, err := l.source.extract(p, data, err)
	if err != nil {
		return nil, err
	}
	return cloneIfSmall(data, chunk), nil
}

// ReportLost implements body.LossReporter.
func (l *Log) ReportLost(p body.LogPos) {
	if l.OnLost != nil {
		l.OnLost(p.Index)
	}
}
