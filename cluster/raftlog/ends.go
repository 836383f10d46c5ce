package raftlog

import (
	"encoding/binary"
	"errors"

	"bsmtpd/host"
)

// Ends are the first and last entry of a log, 0 where it is empty, and the term
// that stands beside it.
type Ends struct{ First, Last, Term uint64 }

// CurrentTerm is where raft keeps its term, as raft-wal writes it.
const CurrentTerm = "CurrentTerm"

func termOf(b []byte) uint64 {
	if len(b) != 8 {
		return 0
	}
	return binary.LittleEndian.Uint64(b)
}

// Ends gives those of now.
func (l *Log) Ends() (e Ends, err error) {
	var ferr, lerr, terr error
	e.First, ferr = l.FirstIndex()
	e.Last, lerr = l.LastIndex()
	e.Term, terr = l.GetUint64([]byte(CurrentTerm))
	return e, errors.Join(ferr, lerr, terr)
}

// MakeEmpty makes a log without entries, of which raft knows the term.
func MakeEmpty(files host.FS, dir string, term uint64) error {
	m := metaFile{fs: files}
	if _, err := m.Load(dir); err != nil {
		return err
	}
	if err := m.SetStable([]byte(CurrentTerm), binary.LittleEndian.AppendUint64(nil, term)); err != nil {
		return err
	}
	mark, err := openMark(files, dir, 0, func(error) {})
	if err != nil {
		return err
	}
	return mark.Close()
}
