package spool

import (
	"encoding/binary"

	"bsmtpd/mail"
)

// The keys of the rows' CBOR that decodeArrival looks for.
const (
	arrivedField = 8  // Message.Arrived
	holdField    = 12 // Message.Hold
	untilField   = 4  // Hold.Until
)

// decodeArrival takes the two fields out of a message's row and passes over the
// rest. What is not in the form that kv.Encode writes is decoded in full, which
// finds the damage.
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

// eachField gives the fields of an encoded struct, each once and in order, with the
// place of its value. It returns the struct's end; 0: there is none, or f said so.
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

// cborHead reads the head of a data item of definite length, and gives the place after
// it; 0: there is none.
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

// maxCBORDepth is deeper than any row.
const maxCBORDepth = 8

// cborSkip gives the place after a data item; 0: there is none.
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
	default: // tags are not written; true, false and null have no content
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
