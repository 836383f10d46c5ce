package spool

import (
	"encoding/binary"

	"bsmtpd/mail"
)

// The CBOR map keys that decodeArrival reads.
const (
	arrivedField = 8  // Message.Arrived
	holdField    = 12 // Message.Hold
	untilField   = 4  // Hold.Until
)

// decodeArrival extracts the arrival time and the hold from a message record, skipping the other fields. A record
// that is not in the form written by kv.Encode is decoded in full, which detects any damage.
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

func (a *Arrival) decodeFast(v []byte) bool {
	hold := 0
	ok := eachField(v, 0, func(field uint64, off int) bool {
		switch field {
		case arrivedField:
			return cborTime(v, off, &a.Arrived)
		case holdField:
			hold = off
		}
		return true
	}) == len(v)
	if ok && hold > 0 {
		a.Held = true
		ok = eachField(v, hold, func(field uint64, off int) bool {
			return field != untilField || cborTime(v, off, &a.HeldUntil)
		}) > 0
	}
	return ok && a.Arrived != 0
}

// The major types of CBOR (RFC 8949 section 3.1).
const (
	cborUint  = 0
	cborNint  = 1
	cborBytes = 2
	cborText  = 3
	cborArray = 4
	cborMap   = 5
)

func cborTime(b []byte, off int, dst *mail.Time) bool {
	major, n, end := cborHead(b, off)
	*dst = mail.Time(n)
	return end > 0 && major == cborUint && *dst >= 0
}

// eachField calls f with the key and value offset of each field in the CBOR-encoded struct at b[off:]. Keys must be
// strictly ascending. It returns the offset after the struct, or 0 if the encoding is invalid or f returns false.
func eachField(b []byte, off int, f func(field uint64, off int) bool) int {
	major, pairs, off := cborHead(b, off)
	if off == 0 || major != cborMap {
		return 0
	}
	next := uint64(0)
	for range pairs {
		major, field, value := cborHead(b, off)
		if value == 0 || major != cborUint || field < next {
			return 0
		}
		next = field + 1
		if off = cborSkip(b, value, 0); off == 0 || !f(field, value) {
			return 0
		}
	}
	return off
}

// cborHead decodes the head of the definite-length data item at b[off:]. end is the offset after the head, or 0 if
// the head is invalid.
func cborHead(b []byte, off int) (major byte, arg uint64, end int) {
	if off >= len(b) {
		return 0, 0, 0
	}
	major, info := b[off]>>5, b[off]&31
	off++
	if info < 24 {
		return major, uint64(info), off
	}
	rest := b[off:]
	switch {
	case info == 24 && len(rest) >= 1:
		return major, uint64(rest[0]), off + 1
	case info == 25 && len(rest) >= 2:
		return major, uint64(binary.BigEndian.Uint16(rest)), off + 2
	case info == 26 && len(rest) >= 4:
		return major, uint64(binary.BigEndian.Uint32(rest)), off + 4
	case info == 27 && len(rest) >= 8:
		return major, binary.BigEndian.Uint64(rest), off + 8
	}
	return 0, 0, 0
}

// maxCBORDepth limits nesting in cborSkip. No valid record is nested this deeply.
const maxCBORDepth = 8

// cborSkip returns the offset after the data item at b[off:], or 0 if the item is invalid.
func cborSkip(b []byte, off, depth int) int {
	major, arg, off := cborHead(b, off)
	if off == 0 || depth > maxCBORDepth {
		return 0
	}
	items := arg
	switch major {
	case cborUint, cborNint:
		return off
	case cborBytes, cborText:
		if arg > uint64(len(b)-off) {
			return 0
		}
		return off + int(arg)
	case cborArray:
	case cborMap:
		if items *= 2; arg > uint64(len(b)) {
			return 0
		}
	default: // kv.Encode writes no tags; true, false and null have no content
		if arg >= 24 {
			return 0
		}
		return off
	}
	for range items {
		if off = cborSkip(b, off, depth+1); off == 0 {
			return 0
		}
	}
	return off
}
