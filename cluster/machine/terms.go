package machine

import (
	"bytes"
	"encoding/binary"
	"errors"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The state records which log entries it was built from, with one record for each Raft term. The
// records outlive log compaction and travel in snapshots, so two states can be checked for a common
// history without their logs.
const maxTerms = 1000 // limit on term records; the oldest is deleted first

// TermRecordsProtocol is the first protocol version that writes term records.
const TermRecordsProtocol = 14

// Term describes the entries that a state has applied in one Raft term.
type Term struct {
	Number  uint64    `cbor:"-"`
	Started mail.Time `cbor:"1,keyasint"` // time of the first entry; distinguishes two histories that used the same term
	First   uint64    `cbor:"2,keyasint"` // index of the first entry with commands
	Last    uint64    `cbor:"3,keyasint"` // index of the last entry with commands
}

// Excludes reports whether a history with this term cannot contain an entry of the given index and
// term. Raft begins every term with a no-op entry, so the index before First belongs to t, too.
func (t Term) Excludes(index, term uint64) bool {
	return term < t.Number && index+1 >= t.First || term > t.Number && index <= t.Last
}

func termKey(term uint64) []byte { return binary.BigEndian.AppendUint64([]byte(termPrefix), term) }

// DecodeTerm decodes a record of the state store. It returns false for any other record, and for a
// damaged one.
func DecodeTerm(key, value []byte) (t Term, ok bool) {
	number, ok := bytes.CutPrefix(key, []byte(termPrefix))
	if !ok || len(number) != 8 || kv.Decode(value, &t) != nil {
		return Term{}, false
	}
	t.Number = binary.BigEndian.Uint64(number)
	return t, true
}

// recordTerm adds the entry at p to the record of its term.
func (m *Machine) recordTerm(tx kv.Tx, p Position, protocol int) error {
	if protocol < TermRecordsProtocol || p.Term == 0 {
		return nil
	}
	key := termKey(p.Term)
	value, err := tx.Get(key)
	if err != nil {
		return err
	}
	t, ok := DecodeTerm(key, value)
	if !ok {
		t = Term{Started: m.now, First: p.Index}
		if err := pruneTerms(tx, maxTerms-1); err != nil {
			return err
		}
	}
	t.Last = p.Index
	return tx.Set(key, kv.Encode(t))
}

// Terms returns the term records of a state, oldest first.
func Terms(r kv.Reader) (terms []Term, err error) {
	for k, v := range r.Scan([]byte(termPrefix), kv.PrefixEnd([]byte(termPrefix)), &err) {
		if t, ok := DecodeTerm(k, v); ok {
			terms = append(terms, t)
		}
	}
	return terms, err
}

// NewestTerm returns the highest Raft term of which a state has a record, or 0.
func NewestTerm(r kv.Reader) (term uint64, err error) {
	p, err := LastCommandEntry(r)
	return p.Term, err
}

// LastCommandEntry returns the last entry in the term records of a state, or the zero Position.
func LastCommandEntry(r kv.Reader) (p Position, err error) {
	for k, v := range r.Scan([]byte(termPrefix), kv.PrefixEnd([]byte(termPrefix)), &err) {
		if t, ok := DecodeTerm(k, v); ok {
			p = Position{t.Last, t.Number}
		}
	}
	return p, err
}

// HistoryExcludes reports whether the history of a state cannot contain an entry of the given index and term.
func HistoryExcludes(r kv.Reader, index, term uint64) (excluded bool, err error) {
	for k, v := range r.Scan([]byte(termPrefix), kv.PrefixEnd([]byte(termPrefix)), &err) {
		if t, ok := DecodeTerm(k, v); ok && t.Excludes(index, term) {
			excluded = true
		}
	}
	return excluded, err
}

// pruneTerms deletes all but the newest keep records.
func pruneTerms(tx kv.Tx, keep int) (err error) {
	var keys [][]byte
	for k := range tx.Scan([]byte(termPrefix), kv.PrefixEnd([]byte(termPrefix)), &err) {
		keys = append(keys, bytes.Clone(k))
	}
	for _, k := range keys[:max(0, len(keys)-keep)] {
		err = errors.Join(err, tx.Delete(k))
	}
	return err
}

// CommonIndex returns an index up to which both states have applied the same entries. The result is
// a lower bound: it is 0 if they have no term record in common.
func CommonIndex(a, b kv.Reader) (index uint64, err error) {
	for k, v := range a.Scan([]byte(termPrefix), kv.PrefixEnd([]byte(termPrefix)), &err) {
		other, err := b.Get(k)
		if err != nil {
			return 0, err
		}
		x, inA := DecodeTerm(k, v)
		y, inB := DecodeTerm(k, other)
		if inA && inB && x.Started == y.Started && x.First == y.First {
			index = min(x.Last, y.Last)
		}
	}
	return index, err
}
