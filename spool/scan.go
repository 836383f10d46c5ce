package spool

import (
	"encoding/binary"
	"fmt"
	"iter"

	"bsmtpd/mail"
)

// This file reads the messages of all queues in a single scan, because starting a scan for each queue would cost
// more than reading its messages.

// Arrival is the arrival time and hold status of a message, as yielded by Reader.Arrivals.
type Arrival struct {
	Item
	Arrived   mail.Time
	Held      bool      // the message is held individually
	HeldUntil mail.Time // 0 means until it is released
}

// AllMessages yields the messages of all queues that follow after, by queue name and then by arrival. Item{Queue:
// q} starts at the first message of q, and the zero Item at the first of all. It skips undecodable records and
// reports one in *err at the end.
func (r Reader) AllMessages(after Item, err *error) iter.Seq[Message] {
	return scanMessages(r, after, err, decodeMessage)
}

// Arrivals is like AllMessages, but decodes only the arrival time and the hold, at about a tenth of the cost.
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
		var queue QueueName // reused, because most records are in the same queue as the previous one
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
