package scanner

import (
	"bufio"
	"bytes"
	"io"
	"strings"
)

// maxFieldValue is the number of bytes of a header value that are sent to a milter. libmilter rejects packets over
// 64 KiB.
const maxFieldValue = 60_000

// headerReader reads the header fields of a message one at a time, in bounded memory.
type headerReader struct {
	r    *bufio.Reader
	line []byte // the lookahead line; valid until the next read
	err  error
}

func newHeaderReader(r io.Reader) *headerReader {
	h := &headerReader{r: bufio.NewReader(r)}
	h.readLine()
	return h
}

// readLine reads the next line into h.line, or as much of it as fits in the buffer.
func (h *headerReader) readLine() {
	h.line, h.err = h.r.ReadSlice('\n')
	if h.err == bufio.ErrBufferFull || h.err == io.EOF && len(h.line) > 0 {
		h.err = nil
	}
}

// next returns the next header field. The value is the raw text after the colon, with LF between folded lines. ok
// is false at the end of the header.
func (h *headerReader) next() (name, value string, ok bool) {
	if h.err != nil {
		return "", "", false
	}
	before, after, found := bytes.Cut(h.line, []byte(":"))
	name = strings.TrimRight(string(before[:min(len(before), maxLineLen)]), " \t")
	if !found || !isHeaderName(name) {
		return "", "", false // an empty line, or a body that starts without one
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

// body returns a reader for the message body, without the empty line before it. Call it after next has returned
// false.
func (h *headerReader) body() io.Reader {
	if h.err != nil {
		return errReader{h.err}
	}
	if line := string(bytes.TrimRight(h.line, "\r\n")); line == "" {
		return h.r
	}
	return io.MultiReader(bytes.NewReader(bytes.Clone(h.line)), h.r)
}

// errReader is a reader that always returns err.
type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }

// hasHeader reports whether the message has at least count header fields with the given name.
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
