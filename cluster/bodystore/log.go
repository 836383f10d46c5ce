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
	log     logAndShelf
	damaged func(*kv.DamageError)

	mu    sync.Mutex // guards what follows
	kept  map[uint64][]byte
	order []uint64 // of kept, the oldest first
	bytes int
}

// entries is the part of raft.LogStore that reads.
type entries interface {
	GetLog(index uint64, l *raft.Log) error
}

// Bounds of what Log keeps.
const (
	maxKept        = 2 << 20 // bytes of entries
	maxKeptEntries = 1024
)

var _ body.Log = (*Log)(nil)

// New reads from a log, and from the files that were kept of it; kept nil: there are
// none. damaged, which may be nil, is told what cannot be read.
func New(log entries, kept *Shelf, damaged func(*kv.DamageError)) *Log {
	return &Log{log: logAndShelf{log, kept}, damaged: damaged, kept: map[uint64][]byte{}}
}

// Keep keeps an entry for readers. data is not to be changed any more.
func (c *Log) Keep(index uint64, data []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(data) > maxKept/2 || c.kept[index] != nil {
		return
	}
	for c.bytes+len(data) > maxKept || len(c.order) >= maxKeptEntries {
		c.bytes -= len(c.kept[c.order[0]])
		delete(c.kept, c.order[0])
		c.order = c.order[1:]
	}
	c.kept[index] = data
	c.order = append(c.order, index)
	c.bytes += len(data)
}

// entry gives an entry's data.
func (c *Log) entry(index uint64) ([]byte, error) {
	c.mu.Lock()
	data := c.kept[index]
	c.mu.Unlock()
	if data != nil {
		return data, nil
	}
	var l raft.Log
	err := c.log.GetLog(index, &l)
	if err == nil {
		c.Keep(index, l.Data)
	}
	return l.Data, err
}

// gone reports that an entry was cut off the log, before or meanwhile.
func gone(err error) bool { return errors.Is(err, raft.ErrLogNotFound) || errors.Is(err, os.ErrClosed) }

// apart copies what is a small part of an entry: whoever keeps it for long, as each
// session does with what it sends next, would keep the whole entry in memory.
func apart(entry, chunk []byte) []byte {
	if len(chunk) >= len(entry)/2 {
		return chunk
	}
	return bytes.Clone(chunk)
}

// Chunk implements body.Log. Damage is told and counted.
func (c *Log) Chunk(p body.LogPos) ([]byte, error) {
	data, err := c.entry(p.Index)
	switch {
	case gone(err):
		return nil, &mail.Error{Op: "read a body", Kind: mail.NotFound, Err: fmt.Errorf("entry %d is not in the Raft log", p.Index)}
	case errors.Is(err, wal.ErrClosed):
		return nil, &mail.Error{Op: "read a body", Kind: mail.Unavailable, Err: fmt.Errorf("the Raft log: %w", err)}
	}
	if fulldisk.Passes(err) { // a file on the shelf is opened when it is read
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
		return apart(data, data[p.Offset:end:end]), nil
	}
	d := &kv.DamageError{Part: fmt.Sprintf("Raft log entry %d", p.Index), Err: err}
	d.Retry = func() error {
		_, err := New(c.log.log, c.log.kept, nil).Chunk(p)
		return err
	}
	if c.damaged != nil {
		c.damaged(d)
	}
	return nil, d
}

// logAndShelf has the entries of the log, and of the files that were kept of it.
type logAndShelf struct {
	log  entries
	kept *Shelf
}

// GetLog is that of raft.LogStore.
func (e logAndShelf) GetLog(index uint64, into *raft.Log) error {
	err := e.log.GetLog(index, into)
	if e.kept != nil && gone(err) {
		err = e.kept.GetLog(index, into)
	}
	return err
}
