package msgauth

import (
	"bufio"
	"bytes"
	"io"
	"strings"
)

// Header holds a message's header fields exactly as received, because signatures cover every octet. It excludes the
// fields that this server prepended.
type Header struct {
	fields    []field
	size      int64 // offset of the body in the message
	truncated bool  // the header exceeds maxHeaderBytes, and the rest is missing
}

// field is a raw header field, including its final line ending.
type field struct {
	raw   []byte
	colon int // index of the colon in raw; -1 if there is none
}

// hasName reports whether the field has the given name, ignoring the field's case. name must be in lower case.
func (f field) hasName(name string) bool {
	if f.colon < len(name) {
		return false
	}
	actual := f.raw[:f.colon]
	if len(actual) > len(name) {
		actual = bytes.TrimRight(actual, " \t")
	}
	if len(actual) != len(name) {
		return false
	}
	for i, c := range actual {
		if lower(c) != name[i] {
			return false
		}
	}
	return true
}

func lower(c byte) byte {
	if 'A' <= c && c <= 'Z' {
		return c + 'a' - 'A'
	}
	return c
}

// name returns the field name in lower case.
func (f field) name() string {
	return strings.ToLower(string(bytes.TrimRight(f.raw[:max(f.colon, 0)], " \t")))
}

func (f field) value() []byte { return f.raw[f.colon+1:] }

// ReadHeader reads a message header. prepended is the number of leading fields that this server added, which are
// omitted. It reads at most 1 MiB. If the input ends early, it returns the fields read so far.
func ReadHeader(r io.Reader, prepended int) *Header {
	h, _ := readHeader(r, prepended, make([]byte, 0, headerBufferSize))
	return h
}

// headerBufferSize is large enough for most headers.
const headerBufferSize = 8 << 10

// readHeader is like ReadHeader, but also returns the body, or nil if the header is too long. The fields and the
// start of the body point into buf if they fit.
func readHeader(r io.Reader, prepended int, buf []byte) (*Header, io.Reader) {
	h := &Header{fields: make([]field, 0, 32)}
	begin, line := 0, 0 // offsets of the current field and line
	scanned := 0        // the search for the end of the line resumes here
	for {
		for {
			n := bytes.IndexByte(buf[scanned:], '\n')
			if n < 0 {
				scanned = len(buf)
				break
			}
			next := scanned + n + 1
			if c := buf[line]; c == '\n' || c == '\r' && next == line+2 { // the empty line
				h.add(buf[begin:line])
				h.finish(next, prepended)
				return h, io.MultiReader(bytes.NewReader(buf[next:]), r)
			} else if c != ' ' && c != '\t' {
				h.add(buf[begin:line])
				begin = line
			}
			line, scanned = next, next
		}
		if len(buf) >= maxHeaderBytes {
			h.truncated = true
			h.add(buf[begin:line])
			h.finish(line, prepended)
			return h, nil
		}
		if len(buf) == cap(buf) {
			buf = append(make([]byte, 0, min(4*cap(buf)+headerBufferSize, maxHeaderBytes)), buf...)
			h.rebase(buf)
		}
		n, err := r.Read(buf[len(buf):cap(buf)])
		buf = buf[:len(buf)+n]
		if err != nil && bytes.IndexByte(buf[scanned:], '\n') < 0 {
			h.add(buf[begin:])
			h.finish(len(buf), prepended)
			return h, errReader{err}
		}
	}
}

// errReader always returns err. It serves as the body of a message that ended or failed within its header.
type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }

func (h *Header) add(raw []byte) {
	if len(raw) > 0 {
		h.fields = append(h.fields, field{raw, bytes.IndexByte(raw, ':')})
	}
}

// rebase points the fields into buf, a copy of the buffer into which they were read.
func (h *Header) rebase(buf []byte) {
	offset := 0
	for i, f := range h.fields {
		h.fields[i].raw = buf[offset : offset+len(f.raw)]
		offset += len(f.raw)
	}
}

func (h *Header) finish(size, prepended int) {
	h.size = int64(size)
	h.fields = h.fields[min(max(prepended, 0), len(h.fields)):]
}

// bodyReader skips the header in r, which must be at the start of the message, and returns a reader for the body.
func (h *Header) bodyReader(r io.Reader) io.Reader {
	b := bufio.NewReaderSize(r, 4<<10)
	if _, err := io.CopyN(io.Discard, b, h.size); err != nil {
		return errReader{err}
	}
	return b
}
