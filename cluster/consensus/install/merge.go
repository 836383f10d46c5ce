package install

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"

	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// ErrForeignPrefetch means that the prefetched chunks may hold other mail than the snapshot refers to. The caller must
// discard them.
var ErrForeignPrefetch = errors.New("the message bodies that were fetched for the snapshot belong to another history of the cluster; they are fetched again")

// merger installs a stream of dump.FormatRefs. It reads the stream and the keys of the held chunks side by side, so
// its memory does not depend on their number.
type merger struct {
	Target
	old        *kv.Snapshot
	out        *kv.Replacement
	result     *Result
	marker     prefetch.Marker
	prefetched prefetch.Keys    // empty if there is no marker
	last       machine.Position // the last entry in the stream's term records so far
	segmentUse []segmentUse     // for each of Segments

	held heldCursor
}

// segmentUse is what becomes of a segment in Target.Segments.
type segmentUse uint8

const (
	unused   segmentUse = iota // the new state has no chunk in it so far
	retained                   // its chunks stay in it
	copied                     // it cannot be retained
)

// heldCursor is a position in the chunk records of the old state.
type heldCursor struct {
	key   []byte // nil after the last record
	value kv.SizedValue
	next  func() ([]byte, kv.SizedValue, bool)
	err   error // set by next
}

func (c *heldCursor) advance() error {
	c.key, c.value, _ = c.next()
	return c.err
}

func (t Target) merge(in *dump.Reader, old *kv.Snapshot, out *kv.Replacement, res *Result) (err error) {
	m := &merger{Target: t, old: old, out: out, result: res, segmentUse: make([]segmentUse, len(t.Segments))}
	if err := m.loadMarker(); err != nil {
		return err
	}
	var stop func()
	m.held.next, stop = iter.Pull2(old.ScanSizes(chunkKeys().From, chunkKeys().To, body.LogPosBytes, &m.held.err))
	defer stop()
	if err := m.held.advance(); err != nil {
		return err
	}
	in.OnRef = m.keep
	var localErr error
	err = in.Import(m.localRecords(&localErr), t.checked(old, res, m.put))
	// The stream may end before the marker: a new leader can apply nothing more while its quorum lacks this node.
	if err == nil && m.marker.IsUnconfirmedBy(m.last) {
		return ErrForeignPrefetch
	}
	if err := cmp.Or(err, localErr); err != nil {
		return err
	}
	return m.deleteBefore(chunkKeys().To)
}

// loadMarker reads the prefetch.Marker, and returns an error if its history is unknown.
func (m *merger) loadMarker() (err error) {
	if m.marker, _, err = prefetch.Load(m.old); err == nil {
		m.prefetched, err = prefetch.Find(m.old)
	}
	if err == nil && len(m.prefetched) > 0 && m.marker.Term == 0 {
		return ErrForeignPrefetch
	}
	return err
}

// deleteBefore deletes the held chunks that sort before key, which the stream has passed without naming them.
func (m *merger) deleteBefore(key []byte) error {
	for m.held.key != nil && bytes.Compare(m.held.key, key) < 0 {
		if err := errors.Join(m.out.Delete(m.held.key), m.held.advance()); err != nil {
			return err
		}
	}
	return nil
}

// put stores a record that comes with its value. It overwrites a held chunk.
func (m *merger) put(key, value []byte) error {
	if term, ok := machine.DecodeTerm(key, value); ok && len(m.prefetched) > 0 {
		if term.Excludes(m.marker.Index, m.marker.Term) {
			return ErrForeignPrefetch
		}
		m.last = machine.Position{Index: term.Last, Term: term.Number}
	}
	err := m.deleteBefore(key)
	if err == nil && bytes.Equal(m.held.key, key) {
		err = m.held.advance()
	}
	if err != nil {
		return err
	}
	return m.out.Put(key, value)
}

// keep satisfies a reference with the held chunk.
func (m *merger) keep(want dump.ChunkRef) error {
	key := want.Key()
	if err := m.deleteBefore(key); err != nil {
		return err
	}
	have, ok := dump.RefOf(m.held.key, m.held.value)
	if !ok || !bytes.Equal(m.held.key, key) {
		return mail.Failf(mail.NotFound, "the snapshot refers to chunk %d of body %s, which this node does not hold; it is fetched before the next attempt", want.N, want.Body)
	}
	data, dataKnown := body.DecodeInline(key, m.held.value.Bytes)
	if have.Len != want.Len || have.HasChecksum && want.HasChecksum && have.Checksum != want.Checksum || dataKnown && !want.Matches(data) {
		if m.prefetched.Contains(key) {
			return ErrForeignPrefetch
		}
		return mail.Failf(mail.Conflict, "chunk %d of body %s differs between this node and the snapshot; if this persists, stop this node and run \"bsmtpd cluster resync\" on it", want.N, want.Body)
	}
	if pos, inLog := body.DecodeLogPos(key, m.held.value.Bytes); !inLog || m.retain(pos.Index) {
		m.result.KeptBytes += int64(have.Len)
	} else if err := m.copyOut(key, pos); err != nil {
		return err
	}
	return m.held.advance()
}

// findSegment returns the position in Segments of the segment that contains a log entry.
func (m *merger) findSegment(index uint64) (int, bool) {
	i, _ := slices.BinarySearchFunc(m.Segments, index, func(s bodystore.Segment, index uint64) int { return cmp.Compare(s.MaxIndex, index) })
	return i, i < len(m.Segments) && m.Segments[i].MinIndex <= index
}

// retain makes the segment that contains a log entry part of the new state, and reports whether that is possible.
func (m *merger) retain(index uint64) bool {
	i, found := m.findSegment(index)
	if found && m.segmentUse[i] == unused {
		if m.segmentUse[i] = copied; m.Retain(m.Segments[i]) {
			m.segmentUse[i] = retained
		}
	}
	return found && m.segmentUse[i] == retained
}

// copyOut copies a log-resident chunk into its record. An unreadable chunk keeps its record, so that reading it fails
// as before until it is repaired.
func (m *merger) copyOut(key []byte, pos body.LogPos) error {
	data, err := m.readFromLog(pos)
	if err != nil {
		return fmt.Errorf("preserve the mail in the Raft log: %w", err)
	}
	if data == nil {
		m.result.LostChunks++
		return nil
	}
	m.result.CopiedBytes += int64(len(data))
	return m.out.Put(key, body.EncodeInline(data))
}

// localRecords yields Target.Local together with the records of the retained segments, in key order. The stream must
// have passed its last chunk when the iteration begins.
func (m *merger) localRecords(errp *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		next, stop := iter.Pull2(m.Local)
		defer stop()
		key, value, more := next()
		for segmentKey, segmentValue := range m.segmentRecords(errp) {
			for ; more && bytes.Compare(key, segmentKey) < 0; key, value, more = next() {
				if !yield(key, value) {
					return
				}
			}
			if !yield(segmentKey, segmentValue) {
				return
			}
		}
		for more && yield(key, value) {
			key, value, more = next()
		}
	}
}

// segmentRecords yields the index of the chunks in the retained segments, and then the segments' own records.
func (m *merger) segmentRecords(errp *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		for i, s := range m.Segments {
			if m.segmentUse[i] != retained {
				continue
			}
			m.result.Retained = append(m.result.Retained, s)
			keys := body.LogIndexKeys(s.MinIndex-1, s.MaxIndex)
			for key, value := range m.old.Scan(keys.From, keys.To, errp) {
				if !yield(key, value) {
					return
				}
			}
		}
		for _, s := range m.result.Retained {
			if !yield(s.Key(), kv.Encode(s)) {
				return
			}
		}
	}
}
