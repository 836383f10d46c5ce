package scanner

import (
	"bufio"
	"bytes"
	"io"
	"strings"
)

// maxFieldValue is what a milter is told of one field: libmilter takes no packet above 64 KiB.
const maxFieldValue = 60_000

// header reads the fields of a message one after the other, in bounded memory.
type header struct {
	r    *bufio.Reader
	line []byte // what was read last and not used; valid until the next read
	err  error
}

func newHeader(r io.Reader) *header {
	h := &header{r: bufio.NewReader(r)}
	h.read()
	return h
}

// read gets the next line, or as much of it as the buffer holds.
func (h *header) read() {
	h.line, h.err = h.r.ReadSlice('\n')
	if h.err == bufio.ErrBufferFull || h.err == io.EOF && len(h.line) > 0 {
		h.err = nil
	}
}

// next gives the next field. Its value is as it stands in the message behind the colon, with a
// single LF between its lines. At the end of the header ok is false.
func (h *header) next() (name, value string, ok bool) {
	if h.err != nil {
		return "", "", false
	}
	before, after, found := bytes.Cut(h.line, []byte(":"))
	name = strings.TrimRight(string(before[:min(len(before), maxLine)]), " \t")
	if !found || !isName(name) {
		return "", "", false // an empty line, or the body without one
	}
	var v []byte
	add := func(b []byte) { v = append(v, b[:min(len(b), maxFieldValue-len(v))]...) }
	add(after)
	for {
		whole := bytes.HasSuffix(h.line, []byte("\n"))
		h.read()
		if h.err != nil || whole && (len(h.line) == 0 || h.line[0] != ' ' && h.line[0] != '\t') {
			break
		}
		add(h.line)
	}
	v = bytes.ReplaceAll(v, []byte("\r\n"), []byte("\n"))
	return name, strings.ReplaceAll(string(bytes.TrimRight(v, "\n")), "\x00", ""), true
}

// body is what follows the header and the empty line behind it.
func (h *header) body() io.Reader {
	if h.err != nil {
		return failing{h.err}
	}
	if line := string(bytes.TrimRight(h.line, "\r\n")); line == "" {
		return h.r
	}
	return io.MultiReader(bytes.NewReader(bytes.Clone(h.line)), h.r)
}

// failing is a reader that has ended.
type failing struct{ err error }

func (f failing) Read([]byte) (int, error) { return 0, f.err }

// has reports whether the header of a message has a field so many times.
func (m Message) has(name string, times int) bool {
	h := newHeader(m.read())
	for {
		n, _, ok := h.next()
		if !ok {
			return false
		}
		if strings.EqualFold(n, name) {
			if times--; times <= 0 {
				return true
			}
		}
	}
}
