package history

import (
	"bytes"

	"bsmtpd/internal/kv"
)

// maxReadAhead is how many events are read at a time.
const maxReadAhead = 1000

// eventReader reads what became of messages, for one that is asked for after the other, in the order
// of their rows. Where each is asked for it reads far ahead, and else little more than it must.
type eventReader struct {
	r       kv.Reader
	records []eventRecord // from the message that was asked for last
	used    int           // of those that were read together
	buf     []byte        // the memory of rows
	prefix  []byte
	lastKey []byte // the row that was read last
	eof     bool   // there are no more
}

type eventRecord struct{ key, value []byte }

// forAttempt gives the events of a message; of a refused attempt there are none. They are good until the
// next call.
func (e *eventReader) forAttempt(k *parsedKey) (out [][]byte, err error) {
	if k.attempt.Seq != 0 {
		return nil, nil
	}
	e.prefix = append(append(e.prefix[:0], eventPrefix...), k.base[len(attemptPrefix):]...)
	for {
		for len(e.records) > 0 {
			rec := e.records[0]
			matches := bytes.HasPrefix(rec.key, e.prefix)
			if !matches && bytes.Compare(rec.key, e.prefix) > 0 {
				return out, nil
			}
			if e.records = e.records[1:]; matches {
				out = append(out, rec.value)
				e.used++
			}
		}
		if e.eof {
			return out, nil
		}
		if err := e.fill(); err != nil {
			return nil, err
		}
	}
}

// fill takes the next rows, from the message that is asked for on.
func (e *eventReader) fill() (err error) {
	lower := append(bytes.Clone(e.lastKey), 0)
	if bytes.Compare(lower, e.prefix) < 0 {
		lower = e.prefix
	}
	limit := min(2*e.used+2, maxReadAhead)
	e.used, e.eof, e.records = 0, true, e.records[:0]
	e.buf = make([]byte, 0, limit*128) // what was given before is still read
	for k, v := range e.r.Scan(lower, kv.PrefixEnd([]byte(eventPrefix)), &err) {
		if len(e.records) == limit {
			e.eof = false
			break
		}
		e.buf = append(append(e.buf, k...), v...)
		n := len(e.buf)
		e.records = append(e.records, eventRecord{e.buf[n-len(k)-len(v) : n-len(v)], e.buf[n-len(v):]})
	}
	if n := len(e.records); n > 0 {
		e.lastKey = append(e.lastKey[:0], e.records[n-1].key...)
	}
	return err
}
