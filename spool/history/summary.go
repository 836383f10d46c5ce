package history

import (
	"bytes"
	"encoding/binary"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A summary is one record that holds the searchable fields of about a thousand consecutive attempts (inbound SMTP
// transactions). It is read in a tenth of the time that their records take, and only the records of possible
// matches are then fetched. The attempt records remain authoritative, and are scanned directly where a summary is
// missing or damaged.
//
// About one attempt in a thousand triggers a summary. It is selected by a hash of its ID, so no counter is needed.
// A summary omits the newest attempts, most of which are still being delivered, and extends back to the previous
// summary. The attempts of a removed account stay in it until they expire, but are never returned.
const (
	summaryIntervalBits = 10                 // one attempt in 1024 triggers a summary
	summaryLag          = 2048               // number of newest attempts that a summary omits
	maxSummaryAttempts  = 4096               // per summary; older attempts stay unsummarized
	maxSummaryScanBytes = 8 << 20            // likewise, for the bytes of records scanned
	summarySizeHint     = 128 << 10          // initial buffer size in bytes
	maxHeadBytes        = 512                // a longer head is omitted, so searches fetch the record
	hashMultiplier      = 0x9e3779b97f4a7c15 // spreads IDs evenly over all 64-bit values
)

// isSummaryDue reports whether recording this attempt triggers a summary.
func isSummaryDue(id AttemptID) bool {
	return (uint64(id.ID)+uint64(id.Seq))*hashMultiplier>>(64-summaryIntervalBits) == 0
}

// writeSummary writes the next summary. It considers only IDs below id, whose records have all been written.
func (w *Writer) writeSummary(id mail.ID) (err error) {
	upper := kv.PrefixEnd([]byte(attemptPrefix))
	for _, v := range w.Tx.Scan([]byte(summaryPrefix), kv.PrefixEnd([]byte(summaryPrefix)), &err) {
		if s, ok := openSummary(v); ok {
			upper = append([]byte(attemptPrefix), s.newest...)
		}
		break
	}
	if err != nil {
		return err
	}
	var b, last []byte // last is the inverted ID of the previous record
	events := eventReader{r: w.Tx}
	n, bytesRead := 0, 0
	for k, v := range w.Tx.Scan(appendID([]byte(attemptPrefix), id-1), upper, &err) {
		key, ok := parseKey(k)
		if !ok {
			continue
		}
		if current := invertedID(k); !bytes.Equal(current, last) { // never split the records of one ID
			if n >= summaryLag+maxSummaryAttempts || bytesRead >= maxSummaryScanBytes {
				break
			}
			if b == nil && n >= summaryLag {
				b = append(append(make([]byte, 0, summarySizeHint), formatVersion), current...)
			}
			last = append(last[:0], current...)
		}
		if n, bytesRead = n+1, bytesRead+len(v); b == nil {
			continue
		}
		if b, err = appendSummaryEntry(b, &key, v, &events); err != nil {
			return err
		}
	}
	if err != nil || b == nil {
		return err
	}
	return w.Tx.Set(append([]byte(summaryPrefix), last...), b)
}

// appendSummaryEntry appends one attempt to a summary: its key without attemptPrefix, its state if that is final,
// and its head (see attemptHead). If the head exceeds maxHeadBytes, as with very many recipients, only the key is
// stored.
func appendSummaryEntry(b []byte, k *parsedKey, v []byte, events *eventReader) ([]byte, error) {
	key := appendSeq(k.base[len(attemptPrefix):len(k.base):len(k.base)], k.attempt.Seq)
	b = append(binary.AppendUvarint(b, uint64(len(key))), key...)
	head := attemptHead(v)
	if len(head) > maxHeadBytes {
		return append(b, byte(AnyState), 0), nil
	}
	rawEvents, err := events.forAttempt(k)
	b = append(b, byte(finalState(v, rawEvents)))
	return append(binary.AppendUvarint(b, uint64(len(head))), head...), err
}

// finalState returns the state of an attempt if it can no longer change, and AnyState otherwise.
func finalState(v []byte, events [][]byte) State {
	state, exact := peekState(v, events)
	if !exact {
		e, err := decodeEntry("", AttemptID{}, v, events)
		if err != nil {
			return AnyState
		}
		state = e.State
	}
	if state == StateDelivered || state == StateRefused {
		return state
	}
	return AnyState
}

// attemptHead returns the part of an encoded attempt that search.match and search.isTooOld read: the fields up to
// the recipients, and Headers.From. An aggregate or a moved attempt is returned whole.
func attemptHead(v []byte) []byte {
	r := recordReader{b: v}
	r.checkVersion()
	flags := r.byte()
	r.take(9)
	r.take(uint64(r.byte()))
	r.text()
	for n := r.uvarint(); n > 0 && r.err == nil; n-- {
		r.text()
	}
	if r.err != nil || flags&(flagAggregate|flagMoved) != 0 {
		return v
	}
	head := v[:len(v)-len(r.b)]
	if flags&flagFrom != 0 {
		return appendFrom(slices.Clip(head), attemptFrom(v))
	}
	return head
}

// summary decodes a summary record. The slices that it returns share memory with the record.
type summary struct {
	newest []byte // inverted ID of its newest attempt
	recordReader
}

func openSummary(v []byte) (s summary, ok bool) {
	s.b = v
	s.checkVersion()
	s.newest = s.take(idBytes)
	return s, s.err == nil
}

// next returns the next entry. The key is nil at the end or after an error.
func (s *summary) next() (key []byte, state State, head []byte) {
	if len(s.b) == 0 {
		return nil, 0, nil
	}
	key, state, head = s.text(), State(s.byte()), s.text()
	if s.err != nil {
		return nil, 0, nil
	}
	return key, state, head
}
