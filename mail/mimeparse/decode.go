package mimeparse

import "bytes"

// Decoders write into the memory that they read from: a byte of text gives at most one byte
// of content, and it is written when its last character was read.

// base64Decoder decodes pieces of one text. Characters that do not belong there are skipped.
type base64Decoder struct {
	bits   uint32
	count  int // characters in bits
	padded bool
	how    Reading
	odd    Oddities
}

// Values of characters that are no digits of base64.
const (
	junk = 64 + iota
	blank
	padding
)

// digits has the value of each character; - and _ are those of RFC 4648 section 5.
var digits = func() (table [256]byte) {
	for i := range table {
		table[i] = junk
	}
	for i, c := range "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/" {
		table[c] = byte(i)
	}
	table['-'], table['_'] = 62, 63
	table[' '], table['\t'], table['\r'], table['\n'] = blank, blank, blank, blank
	table['='] = padding
	return table
}()

// decode returns the content of the next piece, in the memory of the piece.
func (d *base64Decoder) decode(text []byte) []byte {
	out := 0
	for i := 0; i < len(text); i++ {
		for d.count == 0 && i+4 <= len(text) {
			a, b, c, e := digits[text[i]], digits[text[i+1]], digits[text[i+2]], digits[text[i+3]]
			if a|b|c|e >= 64 {
				break
			}
			d.inner()
			text[out], text[out+1], text[out+2] = a<<2|b>>4, b<<4|c>>2, c<<6|e
			out += 3
			i += 4
		}
		if i == len(text) {
			break
		}
		v := digits[text[i]]
		switch v {
		case blank:
			continue
		case junk:
			d.odd |= BadBase64
			continue
		case padding:
			d.padded = true
			if d.how == First {
				d.bits, d.count = 0, 0 // what follows is a second piece
			}
			continue
		}
		d.inner()
		d.bits = d.bits<<6 | uint32(v)
		switch d.count++; d.count {
		case 2:
			text[out] = byte(d.bits >> 4)
			out++
		case 3:
			text[out] = byte(d.bits >> 2)
			out++
		case 4:
			text[out] = byte(d.bits)
			out++
			d.bits, d.count = 0, 0
		}
	}
	return text[:out]
}

// inner notes that text follows behind the padding.
func (d *base64Decoder) inner() {
	if d.padded {
		d.odd |= InnerPadding
		d.padded = false
	}
}

// quotedDecoder decodes pieces of one text in quoted-printable.
type quotedDecoder struct {
	rest []byte // the end of the last piece, which began with =
	odd  Oddities
}

// decode returns the content of the next piece. What is no escape stays as it is.
func (d *quotedDecoder) decode(text []byte) []byte {
	if len(d.rest) > 0 {
		text = append(d.rest, text...)
		d.rest = nil
	}
	return d.run(text, false)
}

// finish returns what was held back at the end of the text.
func (d *quotedDecoder) finish() []byte {
	text := d.rest
	d.rest = nil
	return d.run(text, true)
}

func (d *quotedDecoder) run(text []byte, last bool) []byte {
	out := 0
	for i := 0; i < len(text); {
		next := len(text)
		if j := bytes.IndexByte(text[i:], '='); j >= 0 {
			next = i + j
		}
		out += copy(text[out:], text[i:next])
		if i = next; i == len(text) {
			break
		}
		length, value, isByte := escape(text[i:], last)
		switch {
		case length == 0: // the next piece decides
			d.rest = append([]byte(nil), text[i:]...)
			return text[:out]
		case isByte:
			text[out] = value
			out++
		case value == '=': // no escape
			d.odd |= BadQuoted
			text[out] = '='
			out++
		}
		i += length
	}
	return text[:out]
}

// escape reads what begins with = at the beginning of text: a byte, a soft line break, or
// neither (then the length is that of = alone). Length 0 asks for more text.
func escape(text []byte, last bool) (length int, value byte, isByte bool) {
	if len(text) >= 3 {
		high, low := hexDigit(text[1]), hexDigit(text[2])
		if high < 16 && low < 16 {
			return 3, high<<4 | low, true
		}
	}
	// White space between = and the end of the line was added on the way (RFC 2045 section 6.7).
	i := 1
	for i < len(text) && i < maxPadding && (text[i] == ' ' || text[i] == '\t' || text[i] == '\r') {
		i++
	}
	switch {
	case i < len(text) && text[i] == '\n':
		return i + 1, 0, false
	case i == len(text) && last:
		return i, 0, false
	case !last && (i == len(text) || len(text) == 2 && hexDigit(text[1]) < 16):
		return 0, 0, false
	}
	return 1, '=', false
}
