package raftlog

import (
	"encoding/binary"
	"errors"

	"bsmtpd/host"
)

// Bounds are the first and last entry of a log, 0 where it is empty, and the term
// that stands beside it.
type Bounds struct{ First, Last, Term uint64 }

// CurrentTermKey is where raft keeps its term, as raft-wal writes it.
const CurrentTermKey = "CurrentTerm"

func decodeTerm(b []byte) uint64 {
	if len(b) != 8 {
		return 0
	}
	return binary.LittleEndian.Uint64(b)
}

// Bounds gives those of now.
func (l *Log) Bounds() (b Bounds, err error) {
	var ferr, lerr, terr error
	b.First, ferr = l.FirstIndex()
	b.Last, lerr = l.LastIndex()
	b.Term, terr = l.GetUint64([]byte(CurrentTermKey))
	return b, errors.Join(ferr, lerr, terr)
}

// CreateEmpty makes a log without entries, of which raft knows the term.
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
