// Package bodystore reads message bodies from the Raft log. [Log] reads and verifies body chunks. [Retained]
// manages the segment files that are kept after log truncation, each described by a [Segment] record.
package bodystore

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"sync"

	"bsmtpd/cluster/fulldisk"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

// Log reads body chunks from the Raft log and the retained segments. It caches recently applied or read entries,
// because new mail for an online customer is read within milliseconds, and the messages of a queue tend to be
// adjacent in the log.
type Log struct {
	// OnLost is called with the log entry of each lost chunk that a reader finds. It may be nil.
	OnLost func(index uint64)

	source   combinedLog
	onDamage func(*kv.DamageError)

	mu    sync.Mutex // guards the fields below
	cache map[uint64][]byte
	order []uint64 // keys of cache, oldest first
	bytes int
}

// entryReader is the subset of raft.LogStore that reads entries.
type entryReader interface {
	GetLog(index uint64, l *raft.Log) error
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
	return &Log{source: combinedLog{log, retained}, onDamage: onDamage, cache: map[uint64][]byte{}}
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
	var entry raft.Log
	err := l.source.GetLog(index, &entry)
	if err == nil {
		l.Cache(index, entry.Data)
	}
	return entry.Data, err
}

// isTruncated reports whether err means that the entry was truncated before or during the read.
func isTruncated(err error) bool {
	return errors.Is(err, raft.ErrLogNotFound) || errors.Is(err, os.ErrClosed)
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
	switch {
	case isTruncated(err):
		return nil, &mail.Error{Op: "read a body", Kind: mail.NotFound, Err: fmt.Errorf("entry %d is not in the Raft log", p.Index)}
	case errors.Is(err, wal.ErrClosed):
		return nil, &mail.Error{Op: "read a body", Kind: mail.Unavailable, Err: fmt.Errorf("the Raft log: %w", err)}
	}
	if fulldisk.IsTransient(err) { // retained segments are opened on demand, which needs a descriptor
		return nil, &mail.Error{Op: "read a body", Kind: mail.Unavailable, Err: err}
	}
	end := uint64(p.Offset) + uint64(p.Len)
	switch {
	case err != nil:
	case end > uint64(len(data)):
		err = fmt.Errorf("the entry has %d bytes, but a body should end at offset %d", len(data), end)
	case !p.Matches(data[p.Offset:end]):
		err = errors.New("body checksum mismatch")
	default:
		return cloneIfSmall(data, data[p.Offset:end:end]), nil
	}
	d := &kv.DamageError{Part: fmt.Sprintf("Raft log entry %d", p.Index), Entry: p.Index, Err: err}
	d.Retry = func() error {
		_, err := New(l.source.log, l.source.retained, nil).Chunk(p)
		return err
	}
	if l.onDamage != nil {
		l.onDamage(d)
	}
	return nil, d
}

// ReportLost implements body.LossReporter.
func (l *Log) ReportLost(p body.LogPos) {
	if l.OnLost != nil {
		l.OnLost(p.Index)
	}
}

// combinedLog reads entries from the log, falling back to the retained segments.
type combinedLog struct {
	log      entryReader
	retained *Retained
}

// GetLog implements entryReader.
func (c combinedLog) GetLog(index uint64, entry *raft.Log) error {
	err := c.log.GetLog(index, entry)
	if c.retained != nil && isTruncated(err) {
		err = c.retained.GetLog(index, entry)
	}
	return err
}
