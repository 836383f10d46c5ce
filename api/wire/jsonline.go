package wire

import (
	"bytes"
	"encoding/json"
	"strconv"
	"time"
)

// Lists of messages and queues have a million lines, and encoding/json would take more
// time for them than all else together. Their rows name their fields to a line, once
// for both ways: it writes what encoding/json would write, and reads that form alone.
// Whatever stands there otherwise, because another version wrote it or a text has
// escapes, is left to encoding/json.

// AppendLine writes v, a pointer, as one JSON value. HTML is not escaped.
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

// ReadLine reads one JSON value into v. What v holds already, from the line before,
// is used again where it is the same.
func ReadLine[T any](data []byte, v *T) error {
	l := lineCodec{rest: data}
	if l.visit(v) && len(l.rest) == 0 {
		return nil
	}
	var zero T
	*v = zero
	return json.Unmarshal(data, v)
}

// lineCodec writes or reads the fields of one row, in the order in which the row names
// them. After a failure it does nothing more.
type lineCodec struct {
	encoding  bool
	out       []byte
	rest      []byte
	needComma bool // a field was written or read
	failed    bool
}

// visit reports whether the row has fields to name and all went well.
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

// delim writes an octet, or reads one that must come next.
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

// beginField begins the next one; false: it is left out, and has its zero value. given says
// whether there is something to write.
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
		start = 1 // the comma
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

// always is what a field is that is written even when it has its zero value.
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

// writeJSON writes what has no short way.
func (l *lineCodec) writeJSON(v any) {
	var err error
	l.out, err = appendJSON(l.out, v)
	l.failed = l.failed || err != nil
}

// readString reads a text without escapes.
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

// maxDigits are certain to fit.
const maxDigits = 18

// readUint read a whole number that is not negative.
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

// maxDecimal is what a number before its point may be, so that a float64 holds ten times as
// much to the unit.
const maxDecimal = 1 << 49

// decimalField is a number with one digit after the point at most.
func (l *lineCodec) decimalField(name string, v *float64) {
	switch {
	case !l.beginField(name, *v != 0):
		*v = 0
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
		out := make([]int64, 0, max(len(*v), len(Buckets{}))) // whoever has the line before keeps its own
		l.delim('[')
		for more := !l.failed; more; more = l.readComma() {
			out = append(out, l.readUint())
		}
		l.delim(']')
		*v = out
	}
}

// holdField is rare, so it is read by encoding/json with its whole line.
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
	case !l.beginField(name, always): // it is always written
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
	out := make([]Recipient, 0, 1) // mostly; whoever has the line before keeps its own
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

// readComma reads the comma before a next element.
func (l *lineCodec) readComma() bool {
	if l.failed || len(l.rest) == 0 || l.rest[0] != ',' {
		return false
	}
	l.rest = l.rest[1:]
	return true
}
