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

	source source

	mu    sync.Mutex // guards the fields below
	cache map[uint64][]byte
	order []uint64 // keys of cache, oldest first
	bytes int
}

// Limits of the entry cache.
const (
	maxCacheBytes   = 2 << 20
	maxCacheEntries = 1024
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

// entry returns the data of a log entry, from the cache if possible.
func (l *Log) entry(index uint64) ([]byte, error) {
	l.mu.Lock()
	data := l.cache[index]
	l.mu.Unlock()
	if data != nil {
		return data, nil
	}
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
	data, err := l.entry(p.Index)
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
