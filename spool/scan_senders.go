package spool

import (
	"iter"

	"bsmtpd/mail"
)

// MessageSummary is what Senders tells of a message.
type MessageSummary struct {
	Item
	From    []byte // only good until the next
	Arrived mail.Time
	Size    int64
}

// Summaries is Across for who wants to know whose mail it is: a fifth of the work.
func (r Reader) Summaries(err *error) iter.Seq[MessageSummary] {
	return scanMessages(r, Item{}, err, decodeSummary)
}

// The keys of a message's row that it looks for, beside arrivedField.
const (
	fromField = 1 // Message.From
	sizeField = 7 // Message.Size
)

func decodeSummary(queue QueueName, id mail.ID, v []byte) (MessageSummary, error) {
	s := MessageSummary{Item: Item{Queue: queue, ID: id}}
	if s.decodeFast(v) {
		return s, nil
	}
	m, err := decodeMessage(queue, id, v)
	s.From, s.Arrived, s.Size = []byte(m.From), m.Arrived, m.Size
	return s, err
}

func (s *MessageSummary) decodeFast(v []byte) bool {
	return eachField(v, 0, func(field uint64, off int) bool {
		switch field {
		case fromField:
			major, n, end := cborHead(v, off)
			if end == 0 || major != cborText || n > uint64(len(v)-end) {
				return false
			}
			s.From = v[end : end+int(n)]
		case sizeField:
			major, n, end := cborHead(v, off)
			s.Size = int64(n)
			return end > 0 && major == cborUint
		case arrivedField:
			return cborTime(v, off, &s.Arrived)
		}
		return true
	}) == len(v) && s.Arrived != 0
}
