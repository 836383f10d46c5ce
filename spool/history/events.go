package history

import (
	"bytes"

	"bsmtpd/internal/kv"
)

// maxAhead is how many events are read at a time.
const maxAhead = 1000

// events reads what became of messages, for one that is asked for after the other, in the order
// of their rows. Where each is asked for it reads far ahead, and else little more than it must.
type events struct {
	r    kv.Reader
	rows []eventRow // from the message that was asked for last
	used int        // of those that were read together
	room []byte     // the memory of rows
	key  []byte
	last []byte // the row that was read last
	end  bool   // there are no more
}

type eventRow struct{ key, value []byte }

// of gives the events of a message; of a refused attempt there are none. They are good until the
// next call.
func (e *events) of(k *placeKey) (out [][]byte, err error) {
	if k.place.N != 0 {
		return nil, nil
	}
	e.key = append(append(e.key[:0], eventRows...), k.part[len(indexRows):]...)
	for {
		for len(e.rows) > 0 {
			row := e.rows[0]
			mine := bytes.HasPrefix(row.key, e.key)
			if !mine && bytes.Compare(row.key, e.key) > 0 {
				return out, nil
			}
			if e.rows = e.rows[1:]; mine {
				out = append(out, row.value)
				e.used++
			}
		}
		if e.end {
			return out, nil
		}
		if err := e.read(); err != nil {
			return nil, err
		}
	}
}

// read takes the next rows, from the message that is asked for on.
func (e *events) read() (err error) {
	lower := append(bytes.Clone(e.last), 0)
	if bytes.Compare(lower, e.key) < 0 {
		lower = e.key
	}
	most := min(2*e.used+2, maxAhead)
	e.used, e.end, e.rows = 0, true, e.rows[:0]
	e.room = make([]byte, 0, most*128) // what was given before is still read
	for k, v := range e.r.Scan(lower, kv.PrefixEnd([]byte(eventRows)), &err) {
		if len(e.rows) == most {
			e.end = false
			break
		}
		e.room = append(append(e.room, k...), v...)
		n := len(e.room)
		e.rows = append(e.rows, eventRow{e.room[n-len(k)-len(v) : n-len(v)], e.room[n-len(v):]})
	}
	if n := len(e.rows); n > 0 {
		e.last = append(e.last[:0], e.rows[n-1].key...)
	}
	return err
}
