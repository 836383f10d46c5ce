package scanner

import (
	"bufio"
	"bytes"
	"io"
	"strings"
)

// maxFieldValue is what a milter is told of one field: libmilter takes no packet above 64 KiB.
const maxFieldValue = 60_000

// headerReader reads the fields of a message one after the other, in bounded memory.
type headerReader struct {
	r    *bufio.Reader
	line []byte // what was read last and not used; valid until the next read
	err  error
}

func newHeaderReader(r io.Reader) *headerReader {
	h := &headerReader{r: bufio.NewReader(r)}
	h.readLine()
	return h
}

// readLine gets the next line, or as much of it as the buffer holds.
func (h *headerReader) readLine() {
	h.line, h.err = h.r.ReadSlice('\n')
	if h.err == bufio.ErrBufferFull || h.err == io.EOF && len(h.line) > 0 {
		h.err = nil
	}
}

// next gives the next field. Its value is as it stands in the message behind the colon, with a
// single LF between its lines. At the end of the header ok is false.
func (h *headerReader) next() (name, value string, ok bool) {
	if h.err != nil {
		return "", "", false
	}
	before, after, found := bytes.Cut(h.line, []byte(":"))
	name = strings.TrimRight(string(before[:min(len(before), maxLineLen)]), " \t")
	if !found || !isHeaderName(name) {
		return "", "", false // an empty line, or the body without one
	}
	var v []byte
	add := func(b []byte) { v = append(v, b[:min(len(b), maxFieldValue-len(v))]...) }
	add(after)
	for {
		complete := bytes.HasSuffix(h.line, []byte("\n"))
		h.readLine()
		if h.err != nil || complete && (len(h.line) == 0 || h.line[0] != ' ' && h.line[0] != '\t') {
			break
		}
		add(h.line)
	}
	v = bytes.ReplaceAll(v, []byte("\r\n"), []byte("\n"))
	return name, strings.ReplaceAll(string(bytes.TrimRight(v, "\n")), "\x00", ""), true
}

// body is what follows the header and the empty line behind it.
func (h *headerReader) body() io.Reader {
	if h.err != nil {
		return errReader{h.err}
	}
	if line := string(bytes.TrimRight(h.line, "\r\n")); line == "" {
		return h.r
	}
	return io.MultiReader(bytes.NewReader(bytes.Clone(h.line)), h.r)
}

// errReader is a reader that has ended.
type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }

// hasHeader reports whether the header of a message has a field so many times.
func (m Message) hasHeader(name string, count int) bool {
	h := newHeaderReader(m.newReader())
	for {
		n, _, ok := h.next()
		if !ok {
			return false
		}
		if strings.EqualFold(n, name) {
			if count--; count <= 0 {
				return true
			}
		}
	}
}
