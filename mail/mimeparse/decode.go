package mimeparse

import "bytes"

// The decoders work in place. This is safe because each input byte yields at most one output byte, which is written
// only after all of its input has been read.

// base64Decoder decodes a base64 stream in chunks. It skips invalid characters.
type base64Decoder struct {
	bits      uint32
	count     int // number of characters accumulated in bits
	padded    bool
	mode      Mode
	anomalies Anomalies
}

// Entries of base64Values for characters outside the base64 alphabet.
const (
	base64Invalid = 64 + iota
	base64Space
	base64Padding
)

// base64Values maps each character to its value. It includes the URL-safe - and _ (RFC 4648 section 5).
var base64Values = func() (table [256]byte) {
	for i := range table {
		table[i] = base64Invalid
	}
	for i, c := range "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/" {
		table[c] = byte(i)
	}
	table['-'], table['_'] = 62, 63
	table[' '], table['\t'], table['\r'], table['\n'] = base64Space, base64Space, base64Space, base64Space
	table['='] = base64Padding
	return table
}()

// decode decodes the next chunk in place and returns the result.
func (d *base64Decoder) decode(data []byte) []byte {
	out := 0
	for i := 0; i < len(data); i++ {
		for d.count == 0 && i+4 <= len(data) {
			a, b, c, e := base64Values[data[i]], base64Values[data[i+1]], base64Values[data[i+2]], base64Values[data[i+3]]
			if a|b|c|e >= 64 {
				break
			}
			d.checkInnerPadding()
			data[out], data[out+1], data[out+2] = a<<2|b>>4, b<<4|c>>2, c<<6|e
			out += 3
			i += 4
		}
		if i == len(data) {
			break
		}
		v := base64Values[data[i]]
		switch v {
		case base64Space:
			continue
		case base64Invalid:
			d.anomalies |= BadBase64
			continue
		case base64Padding:
			d.padded = true
			if d.mode == Primary {
				d.bits, d.count = 0, 0 // any further data starts a new sequence
			}
			continue
		}
		d.checkInnerPadding()
		d.bits = d.bits<<6 | uint32(v)
		switch d.count++; d.count {
		case 2:
			data[out] = byte(d.bits >> 4)
			out++
		case 3:
			data[out] = byte(d.bits >> 2)
			out++
		case 4:
			data[out] = byte(d.bits)
			out++
			d.bits, d.count = 0, 0
		}
	}
	return data[:out]
}

// checkInnerPadding records InnerPadding if data follows padding.
func (d *base64Decoder) checkInnerPadding() {
	if d.padded {
		d.anomalies |= InnerPadding
		d.padded = false
	}
}

// qpDecoder decodes a quoted-printable stream in chunks.
type qpDecoder struct {
	rest      []byte // incomplete escape at the end of the previous chunk
	anomalies Anomalies
}

// decode decodes the next chunk. Invalid escapes are passed through.
func (d *qpDecoder) decode(data []byte) []byte {
	if len(d.rest) > 0 {
		data = append(d.rest, data...)
		d.rest = nil
	}
	return d.decodeChunk(data, false)
}

// finish decodes the bytes that are still held back at the end of the stream.
func (d *qpDecoder) finish() []byte {
	data := d.rest
	d.rest = nil
	return d.decodeChunk(data, true)
}

func (d *qpDecoder) decodeChunk(data []byte, atEOF bool) []byte {
	out := 0
	for i := 0; i < len(data); {
		next := len(data)
		if j := bytes.IndexByte(data[i:], '='); j >= 0 {
			next = i + j
		}
		out += copy(data[out:], data[i:next])
		if i = next; i == len(data) {
			break
		}
		length, value, isByte := parseQPEscape(data[i:], atEOF)
		switch {
		case length == 0: // need the next chunk
			d.rest = append([]byte(nil), data[i:]...)
			return data[:out]
		case isByte:
			data[out] = value
			out++
		case value == '=': // invalid escape
			d.anomalies |= BadQuotedPrintable
			data[out] = '='
			out++
		}
		i += length
	}
	return data[:out]
}

// parseQPEscape parses the sequence that starts with = at the beginning of data: an encoded byte, a soft line
// break, or an invalid escape (length 1, value '='). Length 0 means that more input is needed.
func parseQPEscape(data []byte, atEOF bool) (length int, value byte, isByte bool) {
	if len(data) >= 3 {
		high, low := hexDigit(data[1]), hexDigit(data[2])
		if high < 16 && low < 16 {
			return 3, high<<4 | low, true
		}
	}
	// White space between = and the line end is transport padding (RFC 2045 section 6.7).
	i := 1
	for i < len(data) && i < maxPadding && (data[i] == ' ' || data[i] == '\t' || data[i] == '\r') {
		i++
	}
	switch {
	case i < len(data) && data[i] == '\n':
		return i + 1, 0, false
	case i == len(data) && atEOF:
		return i, 0, false
	case !atEOF && (i == len(data) || len(data) == 2 && hexDigit(data[1]) < 16):
		return 0, 0, false
	}
	return 1, '=', false
}
