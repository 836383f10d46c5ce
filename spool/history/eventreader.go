package history

import (
	"bytes"

	"bsmtpd/internal/kv"
)

// maxReadAhead is the maximum number of events that an eventReader reads at once.
const maxReadAhead = 1000

// eventReader reads the events of successive messages, which must be requested in key order. Its read-ahead adapts:
// it is large if every message is requested, and minimal otherwise.
type eventReader struct {
	r       kv.Reader
	records []eventRecord // buffered events that follow the last requested message
	used    int           // how many events of the current batch were returned
	buf     []byte        // backing storage of records
	prefix  []byte
	lastKey []byte // key of the last record read
	eof     bool   // no events follow the buffered ones
}

// eventRecord is the key and encoded value of an event.
type eventRecord struct{ key, value []byte }

// forAttempt returns the encoded events of a message. A refused attempt has none. The result is valid until the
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

// fill reads the next batch of events, starting no earlier than the requested message.
func (e *eventReader) fill() (err error) {
	lower := append(bytes.Clone(e.lastKey), 0)
	if bytes.Compare(lower, e.prefix) < 0 {
		lower = e.prefix
	}
	limit := min(2*e.used+2, maxReadAhead)
	e.used, e.eof, e.records = 0, true, e.records[:0]
	e.buf = make([]byte, 0, limit*128) // a new buffer, because values in the old one are still in use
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
