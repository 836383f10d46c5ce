// Package bodystore reads the texts of mail where they stand until they are needed no more: in the
// log, and in files of it that were kept when it was cut.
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

// Log reads from the log what rows say stands there. Entries that were applied
// or read lately are kept: new mail for a customer who is online is read within
// milliseconds, and what a queue holds stands side by side.
type Log struct {
	source   combinedLog
	onDamage func(*kv.DamageError)

	mu    sync.Mutex // guards what follows
	cache map[uint64][]byte
	order []uint64 // of kept, the oldest first
	bytes int
}

// entryReader is the part of raft.LogStore that reads.
type entryReader interface {
	GetLog(index uint64, l *raft.Log) error
}

// Bounds of what Log keeps.
const (
	maxCacheBytes   = 2 << 20 // bytes of entries
	maxCacheEntries = 1024
)

var _ body.Log = (*Log)(nil)

// New reads from a log, and from the files that were kept of it; kept nil: there are
// none. damaged, which may be nil, is told what cannot be read.
func New(log entryReader, retained *Retained, onDamage func(*kv.DamageError)) *Log {
	return &Log{source: combinedLog{log, retained}, onDamage: onDamage, cache: map[uint64][]byte{}}
}

// Cache keeps an entry for readers. data is not to be changed any more.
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

// entry gives an entry's data.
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

// isTruncated reports that an entry was cut off the log, before or meanwhile.
func isTruncated(err error) bool {
	return errors.Is(err, raft.ErrLogNotFound) || errors.Is(err, os.ErrClosed)
}

// cloneIfSmall copies what is a small part of an entry: whoever keeps it for long, as each
// session does with what it sends next, would keep the whole entry in memory.
func cloneIfSmall(entry, chunk []byte) []byte {
	if len(chunk) >= len(entry)/2 {
		return chunk
	}
	return bytes.Clone(chunk)
}

// Chunk implements body.Log. Damage is told and counted.
func (l *Log) Chunk(p body.LogPos) ([]byte, error) {
	data, err := l.entry(p.Index)
	switch {
	case isTruncated(err):
		return nil, &mail.Error{Op: "read a body", Kind: mail.NotFound, Err: fmt.Errorf("entry %d is not in the Raft log", p.Index)}
	case errors.Is(err, wal.ErrClosed):
		return nil, &mail.Error{Op: "read a body", Kind: mail.Unavailable, Err: fmt.Errorf("the Raft log: %w", err)}
	}
	if fulldisk.IsTransient(err) { // a file on the shelf is opened when it is read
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
	d := &kv.DamageError{Part: fmt.Sprintf("Raft log entry %d", p.Index), Err: err}
	d.Retry = func() error {
		_, err := New(l.source.log, l.source.retained, nil).Chunk(p)
		return err
	}
	if l.onDamage != nil {
		l.onDamage(d)
	}
	return nil, d
}

// combinedLog has the entries of the log, and of the files that were kept of it.
type combinedLog struct {
	log      entryReader
	retained *Retained
}

// GetLog is that of raft.LogStore.
func (c combinedLog) GetLog(index uint64, entry *raft.Log) error {
	err := c.log.GetLog(index, entry)
	if c.retained != nil && isTruncated(err) {
		err = c.retained.GetLog(index, entry)
	}
	return err
}
