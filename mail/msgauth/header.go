package msgauth

import (
	"bufio"
	"bytes"
	"io"
	"strings"
)

// Header is the fields of a message as they came, for signatures cover each octet. What this
// server has put in front is not among them.
type Header struct {
	fields    []field
	size      int64 // of the whole header, up to the body
	truncated bool  // it is longer than maxHeaderBytes, and the rest is not here
}

// field is a header field with its line ends, the last one too.
type field struct {
	raw   []byte
	colon int // where it is in raw; -1 if there is none
}

// hasName compares names as header fields do, in any case. name is in lower case.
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

// name is in lower case.
func (f field) name() string {
	return strings.ToLower(string(bytes.TrimRight(f.raw[:max(f.colon, 0)], " \t")))
}

func (f field) value() []byte { return f.raw[f.colon+1:] }

// ReadHeader reads the header of a message and leaves out the first fields, ours of them. It
// reads no more than a megabyte, and a message that breaks off has the fields that were there.
func ReadHeader(r io.Reader, prepended int) *Header {
	h, _ := readHeader(r, prepended, make([]byte, 0, headerBufferSize))
	return h
}

// headerBufferSize is what most headers fit into.
const headerBufferSize = 8 << 10

// readHeader gives the body, too. The fields, and the body's beginning, stand in buf as long as
// they fit.
func readHeader(r io.Reader, prepended int, buf []byte) (*Header, io.Reader) {
	h := &Header{fields: make([]field, 0, 32)}
	begin, line := 0, 0 // of the field and of the line that are being read
	scanned := 0        // so far there is no end of the line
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

// errReader is the body of a message that has ended, or broken off, in its header.
type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }

func (h *Header) add(raw []byte) {
	if len(raw) > 0 {
		h.fields = append(h.fields, field{raw, bytes.IndexByte(raw, ':')})
	}
}

// rebase lets the fields stand in a copy of the buffer that they were read into.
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

// bodyReader is the body of the message that r reads from its beginning.
func (h *Header) bodyReader(r io.Reader) io.Reader {
	b := bufio.NewReaderSize(r, 4<<10)
	if _, err := io.CopyN(io.Discard, b, h.size); err != nil {
		return errReader{err}
	}
	return b
}
