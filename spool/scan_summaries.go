package spool

import (
	"iter"

	"bsmtpd/mail"
)

// MessageSummary is the sender, arrival time and size of a message, as yielded by Reader.Summaries.
type MessageSummary struct {
	Item
	From    []byte // valid only until the next iteration
	Arrived mail.Time
	Size    int64
}

// Summaries is like AllMessages, but decodes only a MessageSummary, at about a fifth of the cost.
func (r Reader) Summaries(err *error) iter.Seq[MessageSummary] {
	return scanMessages(r, Item{}, err, decodeSummary)
}

// The CBOR map keys that decodeSummary reads in addition to arrivedField.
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
