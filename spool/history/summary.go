package history

import (
	"bytes"
	"encoding/binary"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A sheet has what searches look at of some thousand attempts, one behind the other: it is read
// in a tenth of the time that their rows take, and only rows that may be wanted are looked up. Rows
// remain the truth; where there is no sheet, or one is damaged, they are walked through.
//
// About one attempt in a thousand writes one, by chance of its place, so nobody has to count. It
// leaves out the newest attempts, most of which are still on their way, and ends where the sheet
// before begins. What a removed account has had stays there, found by nobody, until it is old.
const (
	summaryIntervalBits = 10                 // bits of chance: one in 1024
	summaryLag          = 2048               // in no sheet yet
	maxSummaryAttempts  = 4096               // attempts; what is beyond them stays without,
	maxSummaryScanBytes = 8 << 20            // and so does what is beyond so many bytes of rows
	summarySizeHint     = 128 << 10          // bytes
	maxHeadBytes        = 512                // bytes of one; what has more is looked up
	hashMultiplier      = 0x9e3779b97f4a7c15 // places over all numbers
)

// isSummaryDue reports whether this attempt's turn is to write a sheet.
func isSummaryDue(id AttemptID) bool {
	return (uint64(id.ID)+uint64(id.Seq))*hashMultiplier>>(64-summaryIntervalBits) == 0
}

// writeSummary writes the next one. All rows of IDs before id are there.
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
	var b, last []byte // last: the inverted ID of the row before
	events := eventReader{r: w.Tx}
	n, bytesRead := 0, 0
	for k, v := range w.Tx.Scan(appendID([]byte(attemptPrefix), id-1), upper, &err) {
		key, ok := parseKey(k)
		if !ok {
			continue
		}
		if current := invertedID(k); !bytes.Equal(current, last) { // what stands under one ID stays together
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

// appendSummaryEntry writes what searches look at of one attempt: the key behind attemptPrefix, its state if
// that is the last one it will have, and the row up to its recipients. Of one with very many
// recipients there is only the key.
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

// finalState is the state of an attempt if it will have no other, or else AnyState.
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

// attemptHead is as much of an attempt's row as match and over read.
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
	if r.err != nil || flags&flagAggregate != 0 {
		return v
	}
	return v[:len(v)-len(r.b)]
}

// summary is one that is read. Its parts share the row's memory.
type summary struct {
	newest []byte // inverted ID
	recordReader
}

func openSummary(v []byte) (s summary, ok bool) {
	s.b = v
	s.checkVersion()
	s.newest = s.take(idBytes)
	return s, s.err == nil
}

// next gives one attempt after the other; no key: there are no more.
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
