package spool

import (
	"bytes"

	"bsmtpd/mail"
)

// BodyUse is a reference from a message to its body.
type BodyUse struct {
	Item
	Body    BodyID
	Removed bool // the message is in the trash, or only a pending DSN remains of it
}

// DecodeBodyUse returns the reference to a body in a record, for a caller that reads the state as a stream. ok is
// false for a record that has none or is damaged.
func DecodeBodyUse(key, value []byte) (use BodyUse, ok bool) {
	removed := func(e TrashEntry, err error) (BodyUse, bool) {
		return BodyUse{e.item(), e.Message.Body, true}, err == nil
	}
	switch {
	case bytes.HasPrefix(key, []byte(messagePrefix)):
		queue, rest, _ := bytes.Cut(key[len(messagePrefix):], []byte{0})
		id, _, err := cutU64(rest)
		if err != nil {
			return use, false
		}
		m, err := decodeMessage(QueueName(queue), mail.ID(id), value)
		return BodyUse{Item{m.Queue, m.ID}, m.Body, false}, err == nil
	case bytes.HasPrefix(key, []byte(dsnPrefix)):
		dsn, err := decodeDSN(key, value)
		return BodyUse{Item{dsn.Key.Queue, dsn.Key.ID}, dsn.Body, true}, err == nil
	case bytes.HasPrefix(key, []byte(trashPrefix)):
		return removed(decodeTrash(key, value))
	case bytes.HasPrefix(key, []byte(legacyTrashPrefix)):
		return removed(decodeLegacyTrash(key, value))
	}
	return use, false
}
