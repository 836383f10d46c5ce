package bodystore

import (
	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"
)

// Scanner reads many chunks in log order with little allocation. It is not safe for concurrent use.
type Scanner struct {
	source source
	index  uint64 // the entry in data; 0 if there is none
	data   []byte
	buf    []byte
}

// NewScanner returns a Scanner. Its arguments are those of New.
func NewScanner(log entryReader, retained *Retained, onDamage func(*kv.DamageError)) *Scanner {
	return &Scanner{source: source{log, retained, onDamage}}
}

// Chunk implements body.Log, but the result is valid only until the next call.
func (s *Scanner) Chunk(p body.LogPos) (_ []byte, err error) {
	if p.Index != s.index || s.index == 0 {
		s.index = 0
		if s.data, err = s.source.data(p.Index, &s.buf); err == nil {
			s.index = p.Index
		}
	}
	return s.source.extract(p, s.data, err)
}
