package bodystore

import (
	"errors"
	"fmt"
	"os"

	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

// entryReader is the subset of raft.LogStore that reads entries.
type entryReader interface {
	GetLog(index uint64, l *raft.Log) error
}

// source reads entries from the log, falling back to the retained segments.
type source struct {
	log      entryReader
	retained *Retained
	onDamage func(*kv.DamageError)
}

// data returns the data of an entry. It may use *buf for the result.
func (s source) data(index uint64, buf *[]byte) ([]byte, error) {
	var entry raft.Log
	err := s.log.GetLog(index, &entry)
	if s.retained != nil && isTruncated(err) {
		return s.retained.data(index, buf)
	}
	return entry.Data, err
}

// extract returns the verified chunk at p, given the result of reading its entry.
func (s source) extract(p body.LogPos, data []byte, err error) ([]byte, error) {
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
		return data[p.Offset:end:end], nil
	}
	d := &kv.DamageError{Part: fmt.Sprintf("Raft log entry %d", p.Index), Entry: p.Index, Err: err}
	d.Retry = func() error {
		_, err := New(s.log, s.retained, nil).Chunk(p)
		return err
	}
	if s.onDamage != nil {
		s.onDamage(d)
	}
	return nil, d
}

// isTruncated reports whether err means that the entry was truncated before or during the read.
func isTruncated(err error) bool {
	return errors.Is(err, raft.ErrLogNotFound) || errors.Is(err, os.ErrClosed)
}
