package spool

import (
	"iter"
	"strings"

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

// Summaries is like AllMessages, but decodes only a MessageSummary, at about a fifth of the cost. It skips mailboxes
// and quarantines without reading them.
func (r Reader) Summaries(err *error) iter.Seq[MessageSummary] {
	return func(yield func(MessageSummary) bool) {
		for _, prefix := range [...]string{accountPrefix, outboundPrefix} {
			for m := range scanMessages(r, Item{Queue: QueueName(prefix)}, err, decodeSummary) {
				if !strings.HasPrefix(string(m.Queue), prefix) {
					break
				}
				if !yield(m) {
					return
				}
			}
		}
	}
}

// MessagesWhere is like AllMessages, but fully decodes and yields only the messages whose summary satisfies keep.
func (r Reader) MessagesWhere(after Item, keep func(MessageSummary) bool, err *error) iter.Seq[Message] {
	return func(yield func(Message) bool) {
		var kept Message
		decode := func(queue QueueName, id mail.ID, v []byte) (bool, error) {
			s, err := decodeSummary(queue, id, v)
			if err != nil || !keep(s) {
				return false, err
			}
			kept, err = decodeMessage(queue, id, v)
			return true, err
		}
		for isKept := range scanMessages(r, after, err, decode) {
			if isKept && !yield(kept) {
				return
			}
		}
	}
}

// The CBOR map keys that decodeSummary reads in addition to arrivedField.
const (
	fromField = 1 // Message.From
	sizeField = 7 // Message.Size
)

func decodeSummary(queue QueueName, id mail.ID, v []byte) (MessageSummary, error) {
	s := MessageSummary{Queue: queue, ID: id}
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
