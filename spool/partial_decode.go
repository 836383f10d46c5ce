package spool

import (
	"bsmtpd/internal/cborscan"
	"bsmtpd/mail"
)

// This file has fast decoders for message and queue records. A record that one of them does not support is decoded
// by kv.Decode, which also detects any damage. Replicated commands also read queue records through Queue.decodeFast,
// so its result must equal that of kv.Decode; FuzzQueueRecord checks this.

// The CBOR map keys that decodeArrival reads.
const (
	arrivedField = 8  // Message.Arrived
	holdField    = 12 // Message.Hold
	untilField   = 4  // Hold.Until
)

// decodeArrival extracts the arrival time and the hold from a message record, skipping the other fields.
func decodeArrival(queue QueueName, id mail.ID, v []byte) (Arrival, error) {
	a := Arrival{Item: Item{Queue: queue, ID: id}}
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

// decodeFast decodes a queue record that has no claim or hold, with the same result as kv.Decode. For any other
// record, it returns false and leaves q partly filled.
func (q *Queue) decodeFast(record cborscan.Value) bool {
	return record.Fields(q.decodeField)
}

// decodeField decodes one field of a queue record. The numbers are the cbor struct tags of Queue.
func (q *Queue) decodeField(field uint64, v cborscan.Value) bool {
	switch field {
	case 1:
		return cborscan.Uint(v, &q.Messages)
	case 2:
		return cborscan.Uint(v, &q.Bytes)
	case 3:
		return cborscan.Uint(v, &q.Next)
	case 4:
		return cborscan.Uint(v, &q.Cause)
	case 6:
		return cborscan.Bool(v, &q.Failing)
	case 7:
		return cborscan.Uint(v, &q.Failures)
	case 8:
		return cborscan.Uint(v, &q.LastAttempt)
	case 9:
		return cborscan.Uint(v, &q.LastCause)
	case 10:
		return cborscan.Uint(v, &q.LastOutcome)
	case 11:
		return cborscan.String(v, &q.LastReason)
	case 12:
		return cborscan.String(v, &q.LastRemote)
	case 13:
		return cborscan.Uint(v, &q.LastSuccess)
	case 14:
		return cborscan.String(v, &q.LastBanner)
	case 15:
		return cborscan.Uint(v, &q.LastLogin)
	case 16:
		return cborscan.Uint(v, &q.LastLoginTrigger)
	case 17:
		return cborscan.Uint(v, &q.Debounced)
	case 19:
		return cborscan.Uint(v, &q.PendingCause)
	case 20:
		return cborscan.Uint(v, &q.ReservedUntil)
	case 21:
		return cborscan.Uint(v, &q.Held)
	}
	return false
}
