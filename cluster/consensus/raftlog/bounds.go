package raftlog

import (
	"encoding/binary"
	"errors"

	"bsmtpd/host"
)

// Bounds holds the first and last index of a log, which are 0 if it is empty, and the Raft term stored with it.
type Bounds struct{ First, Last, Term uint64 }

// CurrentTermKey is the stable store key of Raft's current term. The value uses raft-wal's encoding.
const CurrentTermKey = "CurrentTerm"

func decodeTerm(b []byte) uint64 {
	if len(b) != 8 {
		return 0
	}
	return binary.LittleEndian.Uint64(b)
}

// Bounds returns the log's current index range and term.
func (l *Log) Bounds() (b Bounds, err error) {
	var ferr, lerr, terr error
	b.First, ferr = l.FirstIndex()
	b.Last, lerr = l.LastIndex()
	b.Term, terr = l.GetUint64([]byte(CurrentTermKey))
	return b, errors.Join(ferr, lerr, terr)
}

// CreateEmpty creates a log in dir that has no entries and records the given Raft term.
func CreateEmpty(fsys host.FS, dir string, term uint64) error {
	m := metaFile{fs: fsys}
	if _, err := m.Load(dir); err != nil {
		return err
	}
	if err := m.SetStable([]byte(CurrentTermKey), binary.LittleEndian.AppendUint64(nil, term)); err != nil {
		return err
	}
	marker, err := openMarker(fsys, dir, 0, func(error) {})
	if err != nil {
		return err
	}
	return marker.Close()
}
