package mimeparse

import (
	"bytes"
	"strings"
)

// What is kept of one header. Fields that say who wrote a message or what a part is are kept
// for as long again: they are what somebody would hide behind megabytes of others.
const (
	MaxHeaderBytes = 256 << 10 // bytes
	MaxFields      = 2000
)

// Field is a header field. Both strings are as they stand in the message; the value is unfolded,
// without white space around it. A line that is no field has no Name.
type Field struct{ Name, Value string }

// Header has the fields of a message or part in their order.
type Header []Field

// Get returns the value of the first field of that name, in whatever case.
func (h Header) Get(name string) string {
	for i := range h {
		if len(h[i].Name) == len(name) && strings.EqualFold(h[i].Name, name) {
			return h[i].Value
		}
	}
	return ""
}

// All returns the values of all fields of that name.
func (h Header) All(name string) []string {
	var values []string
	for i := range h {
		if len(h[i].Name) == len(name) && strings.EqualFold(h[i].Name, name) {
			values = append(values, h[i].Value)
		}
	}
	return values
}

// Decoded returns the value of the first field of that name as people read it: DecodeWords.
func (h Header) Decoded(name string) string { return DecodeWords(h.Get(name)) }

// Addresses returns the addresses in all fields of that name.
func (h Header) Addresses(name string) []Address {
	var list []Address
	for i := range h {
		if len(h[i].Name) == len(name) && strings.EqualFold(h[i].Name, name) {
			list = appendAddresses(list, h[i].Value)
		}
	}
	return list
}

// span is where a field stands in the bytes of a header that is being read.
type span struct{ name, value, end int }

// headerReader gathers headers. It keeps its memory from one to the next.
type headerReader struct {
	text  strings.Builder
	spans []span
	limit int // of text, for the field that is being read
}

// reset makes room for the header that stands in the buffer.
func (hr *headerReader) reset(buffered []byte) {
	length := bytes.Index(buffered, []byte("\n\r\n"))
	if length < 0 {
		length = len(buffered)
	}
	if i := bytes.Index(buffered[:length], []byte("\n\n")); i >= 0 {
		length = i
	}
	hr.text.Reset()
	hr.text.Grow(length)
	hr.spans = hr.spans[:0]
	if hr.spans == nil {
		hr.spans = make([]span, 0, 32)
	}
}

// read reads a header with the empty line behind it. It ends also at a delimiter, and at the
// end of the text.
func (hr *headerReader) read(s *source, mode Mode) (Header, Anomalies) {
	if s.r == s.w {
		s.fill()
	}
	hr.reset(s.buf[s.r:s.w])
	var anomalies Anomalies
	keep := false // the last field is kept
	for {
		if len(s.boundaries) > 0 && s.atDelimiter() {
			break
		}
		line := s.readLine()
		text := trimEOL(line)
		if len(text) == 0 {
			break
		}
		complete := line[len(line)-1] == '\n'
		isFirst := len(hr.spans) == 0
		folded := text[0] == ' ' || text[0] == '\t'
		blank := folded && text[len(text)-1] <= ' ' && len(bytes.TrimLeft(text, " \t")) == 0
		switch colon := nameEnd(text); {
		case folded && !blank && !isFirst:
			keep = keep && hr.continueField(text, &anomalies)
		case colon > 0 && !folded:
			keep = hr.beginField(text, colon, &anomalies)
		case isFirst && isMboxFromLine(text):
		default:
			// Some programs skip such a line, for others the body begins here. Most do the
			// latter where nothing was before it, and where it looks like a delimiter.
			anomalies |= BadHeaderLine
			if (isFirst || bytes.HasPrefix(text, newlineDashes[1:])) != (mode == Alternate) {
				s.unread(line)
				return hr.header(), anomalies
			}
			keep = hr.beginField(text, 0, &anomalies)
		}
		for !complete { // a line longer than the buffer
			if line = s.readLine(); len(line) == 0 {
				break
			}
			complete = line[len(line)-1] == '\n'
			if keep {
				keep = hr.continueField(trimEOL(line), &anomalies)
			}
		}
	}
	return hr.header(), anomalies
}

// trimEOL cuts off the end of a line.
func trimEOL(line []byte) []byte {
	n := len(line)
	for n > 0 && (line[n-1] == '\n' || line[n-1] == '\r') {
		n--
	}
	return line[:n]
}

// nameEnd is where the name of a field ends, and 0 if the line is no field. White space before
// the colon is obsolete (RFC 5322 section 4.5.3), and all programs bear it.
func nameEnd(line []byte) int {
	for i, c := range line {
		switch {
		case c == ':':
			return i
		case c == ' ' || c == '\t':
			if rest := bytes.TrimLeft(line[i:], " \t"); len(rest) > 0 && rest[0] == ':' {
				return i
			}
			return 0
		case c < ' ' || c > '~':
			return 0
		}
	}
	return 0
}

// isMboxFromLine knows the line that mailboxes have before a message.
func isMboxFromLine(line []byte) bool {
	return bytes.HasPrefix(line, []byte("From ")) || bytes.HasPrefix(line, []byte(">From "))
}

func (hr *headerReader) beginField(line []byte, colon int, anomalies *Anomalies) bool {
	hr.limit = MaxHeaderBytes
	maxFields := MaxFields
	if isCriticalField(line[:colon]) {
		hr.limit, maxFields = 2*MaxHeaderBytes, 2*MaxFields
	}
	if hr.text.Len()+len(line) > hr.limit || len(hr.spans) >= maxFields {
		*anomalies |= LongHeader
		return false
	}
	start := hr.text.Len()
	hr.text.Write(line)
	value := start + colon
	if colon > 0 {
		value += bytes.IndexByte(line[colon:], ':') + 1
	}
	hr.spans = append(hr.spans, span{start + colon, value, hr.text.Len()})
	return true
}

// continueField adds a line to the last field. What is too long is cut.
func (hr *headerReader) continueField(line []byte, anomalies *Anomalies) bool {
	if hr.text.Len()+len(line) > hr.limit {
		*anomalies |= LongHeader
		return false
	}
	hr.text.Write(line)
	hr.spans[len(hr.spans)-1].end = hr.text.Len()
	return true
}

// isCriticalField says whether a field tells who wrote a message, or how it is built.
func isCriticalField(name []byte) bool {
	switch len(name) {
	case len("From"):
		return bytes.EqualFold(name, []byte("From"))
	case len("Content-Type"):
		return bytes.EqualFold(name, []byte("Content-Type"))
	case len("Content-Disposition"):
		return bytes.EqualFold(name, []byte("Content-Disposition"))
	case len("Content-Transfer-Encoding"):
		return bytes.EqualFold(name, []byte("Content-Transfer-Encoding"))
	}
	return false
}

// header makes strings of what was gathered: one for all fields.
func (hr *headerReader) header() Header {
	if len(hr.spans) == 0 {
		return nil
	}
	text := hr.text.String()
	h := make(Header, len(hr.spans))
	start := 0
	for i, sp := range hr.spans {
		h[i] = Field{Name: text[start:sp.name], Value: strings.Trim(text[sp.value:sp.end], " \t")}
		start = sp.end
	}
	return h
}
