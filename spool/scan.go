package spool

import (
	"encoding/binary"
	"fmt"
	"iter"

	"bsmtpd/mail"
)

// Reading across queues: one walk through the messages of all, where opening each
// queue by itself would cost more than reading it.

// Arrival is what Arrivals tells of a message.
type Arrival struct {
	Item
	Arrived   mail.Time
	Held      bool      // it has a hold of its own
	HeldUntil mail.Time // 0: until somebody lifts it
}

// AllMessages gives the messages of all queues after one, in order of queue name and
// then of arrival. Item{Queue: q} stands before the first of q, the zero Item
// before all. A row that does not decode is passed over, and *err then says so at
// the end.
func (r Reader) AllMessages(after Item, err *error) iter.Seq[Message] {
	return scanMessages(r, after, err, decodeMessage)
}

// Arrivals is Across for who wants to know no more than age and hold: a tenth of
// the work.
func (r Reader) Arrivals(after Item, err *error) iter.Seq[Arrival] {
	return scanMessages(r, after, err, decodeArrival)
}

func scanMessages[T any](r Reader, from Item, err *error, decode func(QueueName, mail.ID, []byte) (T, error)) iter.Seq[T] {
	return func(yield func(T) bool) {
		lower, upper := prefixRange([]byte(messagePrefix))
		if from.Queue != "" {
			lower = keyAfter(messageKey(from.Queue, from.ID))
		}
		var decodeErr error
		var queue QueueName // of the last row: most rows have the same one
		for k, v := range r.R.Scan(lower, upper, err) {
			name, id, kerr := parseMessageKey(k)
			if kerr != nil {
				decodeErr = kerr
				continue
			}
			if string(name) != string(queue) {
				queue = QueueName(name)
			}
			record, derr := decode(queue, id, v)
			if derr != nil {
				decodeErr = derr
				continue
			}
			if !yield(record) {
				break
			}
		}
		if *err == nil {
			*err = decodeErr
		}
	}
}

func parseMessageKey(k []byte) (queue []byte, id mail.ID, err error) {
	end := len(k) - 9 // NUL and ID
	if end < len(messagePrefix) || k[end] != 0 {
		return nil, 0, damagedError("the key of a message", fmt.Errorf("%q is not QUEUE, NUL and ID", k))
	}
	return k[len(messagePrefix):end], mail.ID(binary.BigEndian.Uint64(k[end+1:])), nil
}
