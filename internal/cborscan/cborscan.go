// Package cborscan reads the records that kv.Encode writes, either single fields or a whole value. It is for records
// that are read very often. Its functions return false for input in any other form. The caller then falls back to
// kv.Decode, which determines whether the record is damaged.
package cborscan

import (
	"encoding/binary"
	"math"
)

// The major types of CBOR (RFC 8949 section 3.1).
const (
	majorUint     = 0
	majorNegative = 1
	majorBytes    = 2
	majorText     = 3
	majorArray    = 4
	majorMap      = 5
	majorTag      = 6
	majorOther    = 7
)

// The encodings of false, true and null (RFC 8949 section 3.3).
const (
	encodedFalse = 0xf4
	encodedTrue  = 0xf5
	encodedNull  = 0xf6
)

// maxInlineArgument is the largest argument that fits in the initial byte of a data item.
const maxInlineArgument = 23

// Value is one complete, encoded data item.
type Value []byte

// Fields calls visit with the key and value of each field of a struct with strictly ascending integer keys. It
// returns false if v is anything else, or as soon as visit returns false.
func (v Value) Fields(visit func(key uint64, value Value) bool) bool {
	major, pairs, off := head(v, 0)
	if off == 0 || major != majorMap {
		return false
	}
	minKey := uint64(0)
	for range pairs {
		major, key, start := head(v, off)
		if start == 0 || major != majorUint || key < minKey || key == math.MaxUint64 {
			return false
		}
		minKey = key + 1
		if off = skip(v, start); off == 0 || !visit(key, v[start:off]) {
			return false
		}
	}
	return off == len(v)
}

// Text returns the bytes of a text string, which share memory with v.
func (v Value) Text() (text []byte, ok bool) {
	major, _, off := head(v, 0)
	return v[off:], off > 0 && major == majorText
}

// Bool stores a Boolean in *dst, and reports whether v is one.
func Bool(v Value, dst *bool) bool {
	*dst = len(v) == 1 && v[0] == encodedTrue
	return *dst || len(v) == 1 && v[0] == encodedFalse
}

// Uint stores a non-negative integer in *dst, and reports whether v is one that fits.
func Uint[T ~uint8 | ~int | ~int64](v Value, dst *T) bool {
	major, n, off := head(v, 0)
	*dst = T(n)
	return off > 0 && major == majorUint && *dst >= 0 && uint64(*dst) == n
}

// head decodes the head of the definite-length data item at b[off:]. end is the offset after the head, or 0 if the
// head is invalid.
func head(b []byte, off int) (major byte, arg uint64, end int) {
	if off >= len(b) {
		return 0, 0, 0
	}
	major, info := b[off]>>5, b[off]&31
	off++
	if info <= maxInlineArgument {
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

// skip returns the offset after the data item at b[off:], or 0 if the item is invalid or unsupported.
func skip(b []byte, off int) int {
	for pending := 1; pending > 0; pending-- {
		if off >= len(b) {
			return 0
		}
		major, arg := b[off]>>5, uint64(b[off]&31)
		switch {
		case major == majorTag || major == majorOther && arg > maxInlineArgument: // kv.Encode writes no tags or floats
			return 0
		case arg <= maxInlineArgument: // the most common case needs no call
			off++
		default:
			if _, arg, off = head(b, off); off == 0 {
				return 0
			}
		}
		if major < majorBytes || major > majorMap {
			continue
		}
		if arg > uint64(len(b)-off) { // each byte or element takes at least one byte
			return 0
		}
		switch major {
		case majorArray:
			pending += int(arg)
		case majorMap:
			pending += 2 * int(arg)
		default:
			off += int(arg)
		}
	}
	return off
}
