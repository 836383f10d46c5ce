package spool

import (
	"bsmtpd/internal/cborscan"
	"bsmtpd/mail"
)

// This file reads single fields of message and queue records. A record that it does not support is decoded as a whole,
// which also detects any damage.

// The CBOR map keys that decodeArrival reads.
const (
	arrivedField = 8  // Message.Arrived
	holdField    = 12 // Message.Hold
	untilField   = 4  // Hold.Until
)

// decodeArrival extracts the arrival time and the hold from a message record, skipping the other fields.
func decodeArrival(queue QueueName, id mail.ID, v []byte) (Arrival, error) {
	a := Arrival{Queue: queue, ID: id}
	if a.decodeFast(v) {
		return a, nil
	}
	m, err := decodeMessage(queue, id, v)
	a.Arrived, a.Held, a.HeldUntil = m.Arrived, m.Hold != nil, 0
	if m.Hold != nil {
		a.HeldUntil = m.Hold.Until
	}
	return a, err
}

func (a *Arrival) decodeFast(record cborscan.Value) bool {
	return record.Fields(func(field uint64, v cborscan.Value) bool {
		switch field {
		case arrivedField:
			return cborscan.Uint(v, &a.Arrived)
		case holdField:
			a.Held = true
			return v.Fields(func(field uint64, v cborscan.Value) bool {
				return field != untilField || cborscan.Uint(v, &a.HeldUntil)
			})
		}
		return true
	}) && a.Arrived != 0
}

// The CBOR map keys that lacksHolds looks for. Both fields are omitted when they are empty.
const (
	queueHoldField = 18 // Queue.Hold
	queueHeldField = 21 // Queue.Held
)

// lacksHolds reports whether a queue record is well-formed, and has neither a hold nor a held message.
func lacksHolds(record cborscan.Value) bool {
	return record.Fields(func(field uint64, _ cborscan.Value) bool { return field != queueHoldField && field != queueHeldField })
}
