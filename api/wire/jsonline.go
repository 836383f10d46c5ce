package wire

import (
	"bytes"
	"encoding/json"
	"strconv"
	"time"
)

// This file is a fast JSON codec for QueueRow and QueueSummary. Their lists can have a million lines, for which
// encoding/json would take longer than all the other work together. Each type lists its fields once, in a
// visitFields method that serves both encoding and decoding. The output is identical to that of encoding/json, and
// the decoder accepts only that exact form. Other input, such as a line from another version or a string with
// escapes, falls back to encoding/json.

// AppendLine appends the JSON encoding of v to b, without a newline and without escaping HTML. The fast path
// requires v to be a pointer.
func AppendLine(b []byte, v any) ([]byte, error) {
	l := lineCodec{out: b, encoding: true}
	if l.visit(v) {
		return l.out, nil
	}
	return appendJSON(b, v)
}

func appendJSON(b []byte, v any) ([]byte, error) {
	buf := bytes.NewBuffer(b)
	e := json.NewEncoder(buf)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return b, err
	}
	return bytes.TrimSuffix(buf.Bytes(), []byte("\n")), nil
}

// ReadLine decodes one JSON value into v. To save allocations, it reuses the strings that v holds from the previous
// line if they are unchanged.
func ReadLine[T any](data []byte, v *T) error {
	l := lineCodec{rest: data}
	if l.visit(v) && len(l.rest) == 0 {
		return nil
	}
	var zero T
	*v = zero
	return json.Unmarshal(data, v)
}

// lineCodec encodes or decodes the fields of one value, in the order in which its visitFields method lists them.
// Once failed is set, the result is discarded.
type lineCodec struct {
	encoding  bool
	out       []byte
	rest      []byte
	needComma bool // the current object already has a field
	failed    bool
}

// visit encodes or decodes v. It returns false if the type has no fast path or the fast path failed.
func (l *lineCodec) visit(v any) bool {
	switch v := v.(type) {
	case *QueueRow:
		l.object(func() { v.visitFields(l) })
	case *QueueSummary:
		l.object(func() { v.visitFields(l) })
	default:
		return false
	}
	return !l.failed
}

func (l *lineCodec) object(fields func()) {
	l.delim('{')
	l.needComma = false
	fields()
	l.delim('}')
	l.needComma = true
}

// delim writes the byte c, or consumes it from the input and fails if it is not next.
func (l *lineCodec) delim(c byte) {
	switch {
	case l.encoding:
		l.out = append(l.out, c)
	case l.failed || len(l.rest) == 0 || l.rest[0] != c:
		l.failed = true
	default:
		l.rest = l.rest[1:]
	}
}

// beginField writes or consumes a field's name. It returns false if the field is omitted and so has its zero value.
// When encoding, present determines whether the field is written.
func (l *lineCodec) beginField(name string, present bool) bool {
	if l.encoding {
		if !present {
			return false
		}
		if l.needComma {
			l.out = append(l.out, ',')
		}
		l.out = append(append(append(l.out, '"'), name...), '"', ':')
		l.needComma = true
		return true
	}
	start := 0
	if l.needComma {
		start = 1 // skip the comma
	}
	end := start + len(name) + 3
	if l.failed || len(l.rest) < end || l.needComma && l.rest[0] != ',' || l.rest[start] != '"' ||
		l.rest[end-2] != '"' || l.rest[end-1] != ':' || string(l.rest[start+1:end-2]) != name {
		return false
	}
	l.rest = l.rest[end:]
	l.needComma = true
	return true
}

// always marks a field that is written even if it has its zero value.
const always = true

func (l *lineCodec) stringField(name string, v *string, keepZero bool) {
	switch {
	case !l.beginField(name, keepZero || *v != ""):
		*v = ""
	case l.encoding:
		l.writeString(*v)
	default:
		if q := l.readString(); string(q) != *v {
			*v = string(q)
		}
	}
}

func (l *lineCodec) writeString(s string) {
	for i := range len(s) {
		if c := s[i]; c == '"' || c == '\\' || c < ' ' || c > '~' {
			l.writeJSON(s)
			return
		}
	}
	l.out = append(append(append(l.out, '"'), s...), '"')
}

// writeJSON encodes v with encoding/json.
func (l *lineCodec) writeJSON(v any) {
	var err error
	l.out, err = appendJSON(l.out, v)
	l.failed = l.failed || err != nil
}

// readString consumes a quoted string. It fails unless the string is printable ASCII without escapes.
func (l *lineCodec) readString() []byte {
	l.delim('"')
	if l.failed {
		return nil
	}
	for i, c := range l.rest {
		if c == '"' {
			q := l.rest[:i]
			l.rest = l.rest[i+1:]
			return q
		}
		if c == '\\' || c < ' ' || c > '~' {
			break
		}
	}
	l.failed = true
	return nil
}

func (l *lineCodec) int64Field(name string, v *int64, keepZero bool) {
	switch {
	case !l.beginField(name, keepZero || *v != 0):
		*v = 0
	case l.encoding:
		l.out = strconv.AppendInt(l.out, *v, 10)
	default:
		*v = l.readUint()
	}
}

func (l *lineCodec) intField(name string, v *int, keepZero bool) {
	n := int64(*v)
	l.int64Field(name, &n, keepZero)
	*v = int(n)
}

// maxDigits is the number of decimal digits that always fit in an int64.
const maxDigits = 18

// readUint consumes a non-negative integer.
func (l *lineCodec) readUint() (n int64) {
	i := 0
	for i < len(l.rest) && '0' <= l.rest[i] && l.rest[i] <= '9' {
		n = 10*n + int64(l.rest[i]-'0')
		if i++; i > maxDigits {
			l.failed = true
			return 0
		}
	}
	if i == 0 || i > 1 && l.rest[0] == '0' {
		l.failed = true
	}
	if l.failed {
		return 0
	}
	l.rest = l.rest[i:]
	return n
}

// maxDecimal limits the integer part of a decimal, so that a float64 represents ten times its value exactly.
const maxDecimal = 1 << 49

// decimalField encodes or decodes a float64. Decoding supports at most one digit after the decimal point.
func (l *lineCodec) decimalField(name string, v *float64) {
	switch {
	case !l.beginField(name, *v != 0):
		*v = 0
	case l.encoding && 0.1 <= *v && *v <= maxDecimal: // encoding/json uses no exponent in this range
		l.out = strconv.AppendFloat(l.out, *v, 'f', -1, 64)
	case l.encoding:
		l.writeJSON(*v)
	default:
		n := l.readUint()
		l.failed = l.failed || n > maxDecimal
		if len(l.rest) > 1 && l.rest[0] == '.' && '0' <= l.rest[1] && l.rest[1] <= '9' {
			n, l.rest = 10*n+int64(l.rest[1]-'0'), l.rest[2:]
			*v = float64(n) / 10
			return
		}
		*v = float64(n)
	}
}

func (l *lineCodec) boolField(name string, v *bool) {
	switch {
	case !l.beginField(name, *v):
		*v = false
	case l.encoding:
		l.out = append(l.out, "true"...)
	default:
		if *v = bytes.HasPrefix(l.rest, []byte("true")); !*v {
			l.failed = true
			return
		}
		l.rest = l.rest[len("true"):]
	}
}

func (l *lineCodec) timeField(name string, v *time.Time) {
	switch {
	case !l.beginField(name, !v.IsZero()):
		*v = time.Time{}
	case l.encoding:
		var err error
		l.out, err = v.AppendText(append(l.out, '"'))
		l.out = append(l.out, '"')
		l.failed = l.failed || err != nil
	default:
		if q := l.readString(); !l.failed {
			l.failed = v.UnmarshalText(q) != nil
		}
	}
}

func (l *lineCodec) int64sField(name string, v *[]int64) {
	switch {
	case !l.beginField(name, len(*v) > 0):
		*v = nil
	case l.encoding:
		for i, n := range *v {
			l.delim("[,"[min(i, 1)])
			l.out = strconv.AppendInt(l.out, n, 10)
		}
		l.delim(']')
	default:
		out := make([]int64, 0, max(len(*v), len(Buckets{}))) // a new slice, because the caller may have kept the previous one
		l.delim('[')
		for more := !l.failed; more; more = l.readComma() {
			out = append(out, l.readUint())
		}
		l.delim(']')
		*v = out
	}
}

func (l *lineCodec) roundBucketsField(name string, v *RoundBuckets) {
	if !l.beginField(name, *v != RoundBuckets{}) {
		*v = RoundBuckets{}
		return
	}
	for i := range v {
		l.delim("[,"[min(i, 1)])
		if l.encoding {
			l.out = strconv.AppendInt(l.out, v[i], 10)
		} else {
			v[i] = l.readUint()
		}
	}
	l.delim(']')
}

// holdField encodes a Hold. Holds are rare, so a line that has one is decoded by encoding/json.
func (l *lineCodec) holdField(name string, v **Hold) {
	switch {
	case !l.beginField(name, *v != nil):
		*v = nil
	case l.encoding:
		l.writeJSON(*v)
	default:
		l.failed = true
	}
}

func (l *lineCodec) recipientsField(name string, v *[]Recipient) {
	switch {
	case !l.beginField(name, always): // the field is never omitted
		l.failed = true
		return
	case l.encoding:
		l.writeRecipients(*v)
		return
	}
	var prev Recipient
	if len(*v) > 0 {
		prev = (*v)[0]
	}
	out := make([]Recipient, 0, 1) // usually one; a new slice, because the caller may have kept the previous one
	l.delim('[')
	for more := !l.failed && len(l.rest) > 0 && l.rest[0] != ']'; more; more = l.readComma() {
		to := prev
		l.object(func() { to.visitFields(l) })
		out = append(out, to)
	}
	l.delim(']')
	*v = out
}

func (l *lineCodec) writeRecipients(recipients []Recipient) {
	if recipients == nil {
		l.out = append(l.out, "null"...)
		return
	}
	l.delim('[')
	for i := range recipients {
		if i > 0 {
			l.delim(',')
		}
		l.object(func() { recipients[i].visitFields(l) })
	}
	l.delim(']')
}

// readComma consumes the comma before the next array element, and reports whether there was one.
func (l *lineCodec) readComma() bool {
	if l.failed || len(l.rest) == 0 || l.rest[0] != ',' {
		return false
	}
	l.rest = l.rest[1:]
	return true
}
