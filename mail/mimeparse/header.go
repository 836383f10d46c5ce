package mimeparse

import (
	"bytes"
	"strings"
)

// Limits on the retained portion of one header. They are doubled for fields that identify the author or the type of
// a part, because an attacker would hide those after megabytes of other fields.
const (
	MaxHeaderBytes = 256 << 10
	MaxFields      = 2000
)

// Field is a header field. Name and Value are not decoded, but Value is unfolded and trimmed of white space. A line
// that is not a valid field has an empty Name.
type Field struct{ Name, Value string }

// Header holds the fields of a message or part, in order.
type Header []Field

// Get returns the value of the first field with the given name, ignoring case.
func (h Header) Get(name string) string {
	for i := range h {
		if len(h[i].Name) == len(name) && strings.EqualFold(h[i].Name, name) {
			return h[i].Value
		}
	}
	return ""
}

// All returns the values of all fields with the given name.
func (h Header) All(name string) []string {
	var values []string
	for i := range h {
		if len(h[i].Name) == len(name) && strings.EqualFold(h[i].Name, name) {
			values = append(values, h[i].Value)
		}
	}
	return values
}

// Decoded is like Get, but applies DecodeWords to the value.
func (h Header) Decoded(name string) string { return DecodeWords(h.Get(name)) }

// Addresses returns the addresses in all fields with the given name. A field with exactly one address in angle
// brackets yields that address, even if its display name is malformed.
func (h Header) Addresses(name string) []Address { return h.parseAll(name, appendAddresses) }

// AddressElements is like Addresses, but splits the fields by their syntax alone, so that `Bakker, Piet
// <piet@example.net>` has two elements. It is for callers that judge the syntax.
func (h Header) AddressElements(name string) []Address { return h.parseAll(name, appendElements) }

func (h Header) parseAll(name string, parse func([]Address, string) []Address) (list []Address) {
	for i := range h {
		if len(h[i].Name) == len(name) && strings.EqualFold(h[i].Name, name) {
			list = parse(list, h[i].Value)
		}
	}
	return list
}

// span locates a field in headerReader.text by the end of its name, the start of its value, and its end.
type span struct{ name, value, end int }

// headerReader parses headers, reusing memory from one to the next.
type headerReader struct {
	text  strings.Builder
	spans []span
	limit int // maximum length of text while reading the current field
}

// reset clears hr and preallocates space for the header at the start of buffered.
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

// read reads a header and the empty line that ends it. It also stops at a multipart delimiter or at the end of the
// input.
func (hr *headerReader) read(s *source, mode Mode) (Header, Anomalies) {
	if s.r == s.w {
		s.fill()
	}
	hr.reset(s.buf[s.r:s.w])
	var anomalies Anomalies
	keep := false // whether the current field is being retained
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
			// Some mail clients skip a malformed line, and others start the body there. Most start the body if it
			// is the first line or resembles a delimiter.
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

// trimEOL removes trailing CR and LF characters.
func trimEOL(line []byte) []byte {
	n := len(line)
	for n > 0 && (line[n-1] == '\n' || line[n-1] == '\r') {
		n--
	}
	return line[:n]
}

// nameEnd returns the length of the field name, or 0 if line is not a header field. White space before the colon is
// obsolete syntax (RFC 5322 section 4.5.3) that all mail clients accept.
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

// isMboxFromLine reports whether line is the separator that precedes a message in an mbox file.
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

// continueField appends a line to the current field. If that would exceed the limit, it drops the line and returns
// false.
func (hr *headerReader) continueField(line []byte, anomalies *Anomalies) bool {
	if hr.text.Len()+len(line) > hr.limit {
		*anomalies |= LongHeader
		return false
	}
	hr.text.Write(line)
	hr.spans[len(hr.spans)-1].end = hr.text.Len()
	return true
}

// isCriticalField reports whether a field identifies the author or determines the MIME structure.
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

// header returns the accumulated fields, which all share one underlying string.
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
