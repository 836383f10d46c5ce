package spool

import (
	"iter"

	"bsmtpd/internal/cborscan"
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

func (s *MessageSummary) decodeFast(record cborscan.Value) bool {
	return record.Fields(func(field uint64, v cborscan.Value) (ok bool) {
		switch field {
		case fromField:
			s.From, ok = v.Text()
			return ok
		case sizeField:
			return cborscan.Uint(v, &s.Size)
		case arrivedField:
			return cborscan.Uint(v, &s.Arrived)
		}
		return true
	}) && s.Arrived != 0
}
