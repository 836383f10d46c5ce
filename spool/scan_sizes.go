package spool

import (
	"iter"

	"bsmtpd/internal/cborscan"
)

// QueueSize is the amount of mail in a queue, as yielded by Reader.QueueSizes.
type QueueSize struct {
	Name            QueueName
	Messages, Bytes int64
}

// The first CBOR map keys of a queue record.
const (
	queueMessagesField = 1
	queueBytesField    = 2
)

// QueueSizes is like Queues, but omits empty queues and decodes only the start of each record. It does not detect
// damaged records.
func (r Reader) QueueSizes(after QueueName, err *error) iter.Seq[QueueSize] {
	return func(yield func(QueueSize) bool) {
		_, upper := prefixRange([]byte(queuePrefix))
		for k, v := range r.R.Scan(keyAfter(queueKey(after)), upper, err) {
			var q QueueSize
			cborscan.Value(v).Fields(func(field uint64, v cborscan.Value) bool {
				if field == queueBytesField {
					cborscan.Uint(v, &q.Bytes)
				}
				return field == queueMessagesField && cborscan.Uint(v, &q.Messages)
			})
			if q.Messages > 0 && !yield(QueueSize{QueueName(k[len(queuePrefix):]), q.Messages, q.Bytes}) {
				return
			}
		}
	}
}
