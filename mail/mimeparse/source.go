package mimeparse

import (
	"bytes"
	"io"
	"slices"
	"strings"
)

// The read buffer is all the memory that streaming a message needs, regardless of its size. It starts small,
// because most messages are small.
const (
	initialBufferSize   = 8 << 10
	maxBufferSize       = 64 << 10
	maxNestedBufferSize = 16 << 10 // per nested message, of which MaxDepth may be open
)

// maxEmptyReads is the number of consecutive empty reads after which a reader is considered broken.
const maxEmptyReads = 100

// maxPadding is the maximum amount of trailing white space examined after a boundary or a quoted-printable soft
// line break.
const maxPadding = 256

// source buffers the raw message and tracks the boundaries at which the current body may end.
type source struct {
	in        io.Reader
	buf       []byte
	r, w      int
	maxBuffer int   // maximum size of buf
	size      int64 // total bytes read
	eof       bool  // the reader is exhausted or has failed
	err       error // read error other than io.EOF

	boundaries []boundary // of the open multiparts, innermost last
	bol        bool       // buf[r:] is the beginning of a line
	loose      bool       // accept delimiter lines with trailing text
	anomalies  Anomalies
}

// boundary holds the delimiter line (RFC 2046 section 5.1.1) and the state of an open multipart.
type boundary struct {
	digest         bool   // the multipart is a multipart/digest
	line           string // begins with --
	hasOutsideText bool   // it has a preamble or epilogue
	seen           bool   // a delimiter has started a part
	closed         bool   // the close delimiter was read
}

// delimiter identifies a matched line by its index in source.boundaries and whether it is a close delimiter
// (--boundary--).
type delimiter struct {
	index   int
	isClose bool
}

func (s *source) reset(in io.Reader, mode Mode, maxBuffer int) {
	buf := slices.Grow(s.buf[:0], initialBufferSize)[:initialBufferSize] // an earlier message does not affect the chunks
	*s = source{in: in, buf: buf, maxBuffer: maxBuffer, loose: mode == Alternate, boundaries: s.boundaries[:0], bol: true}
}

// fill reads more input and reports whether it added data or reached EOF. It returns false if the buffer is full or
// EOF had already been reached. It invalidates earlier slices of the buffer.
func (s *source) fill() bool {
	if s.eof {
		return false
	}
	if s.r > 0 {
		s.w = copy(s.buf, s.buf[s.r:s.w])
		s.r = 0
	}
	size := len(s.buf)
	switch {
	case s.w == size, s.size >= initialBufferSize:
		size = min(2*size, s.maxBuffer)
	}
	if size > cap(s.buf) {
		s.buf = append(make([]byte, 0, size), s.buf[:s.w]...)
	}
	s.buf = s.buf[:max(size, len(s.buf))]
	oldLen := s.w
	for empty := 0; s.w < len(s.buf); {
		n, err := s.in.Read(s.buf[s.w:])
		s.w += n
		s.size += int64(n)
		if n > 0 {
			empty = 0
		} else if empty++; err == nil && empty == maxEmptyReads {
			err = io.ErrNoProgress
		}
		if err != nil {
			s.eof = true
			if err != io.EOF {
				s.err = err
			}
			break
		}
	}
	return s.w > oldLen || s.eof
}

// readLine returns the next line including its line ending, or as much of it as fits in the buffer.
func (s *source) readLine() []byte {
	scanned := 0
	for {
		data := s.buf[s.r:s.w]
		if i := bytes.IndexByte(data[scanned:], '\n'); i >= 0 {
			s.r += scanned + i + 1
			s.bol = true
			return data[:scanned+i+1]
		}
		scanned = len(data)
		if !s.fill() {
			data = s.buf[s.r:s.w]
			s.r = s.w
			s.bol = len(data) == 0 && s.bol
			return data
		}
	}
}

// readChunk returns the next raw bytes of the body, or nil at a delimiter line or the end of the input. The bytes
// are valid until the next call. The line ending before a delimiter belongs to the delimiter (RFC 2046 section
// 5.1.1).
func (s *source) readChunk() []byte {
	for {
		data := s.buf[s.r:s.w]
		cut, found := len(data), false
		if len(s.boundaries) > 0 {
			cut, found = s.findDelimiter(data)
		}
		if cut > 0 {
			s.r += cut
			s.bol = false
			return data[:cut]
		}
		if found {
			return nil
		}
		if !s.fill() {
			data = s.buf[s.r:s.w]
			s.r = s.w
			if len(data) == 0 {
				return nil
			}
			return data
		}
	}
}

// findDelimiter returns how many bytes of data certainly belong to the body. If cut is 0, found reports whether a
// delimiter line is next, in which case the line ending before it has been consumed.
func (s *source) findDelimiter(data []byte) (cut int, found bool) {
	if s.bol {
		matched, decided := s.startsWithDelimiter(data)
		if matched || !decided {
			return 0, matched
		}
	}
	for from := 0; ; {
		i := bytes.Index(data[from:], newlineDashes)
		if i < 0 {
			return len(data) - s.partialDelimiterLen(data), false
		}
		i += from
		matched, decided := s.startsWithDelimiter(data[i+1:])
		if matched || !decided {
			end := i
			if end > 0 && data[end-1] == '\r' {
				end--
			}
			if end == 0 && matched {
				s.r += i + 1
				s.bol = true
			}
			return end, matched
		}
		from = i + 1
	}
}

var newlineDashes = []byte("\n--")

// partialDelimiterLen returns how many bytes at the end of data may be the start of a delimiter, including its
// leading line ending.
func (s *source) partialDelimiterLen(data []byte) int {
	if s.eof {
		return 0
	}
	n := len(data)
	i := n
	if i > 0 && data[i-1] == '-' {
		i--
	}
	switch {
	case i > 0 && data[i-1] == '\n':
		i--
	case i == n && i > 0 && data[i-1] == '\r':
		return 1
	default:
		return 0
	}
	if i > 0 && data[i-1] == '\r' {
		i--
	}
	return n - i
}

// startsWithDelimiter reports whether the line at the start of data is a delimiter. decided is false if more input
// is needed.
func (s *source) startsWithDelimiter(data []byte) (matched, decided bool) {
	if len(s.boundaries) == 0 || len(data) > 1 && (data[0] != '-' || data[1] != '-') {
		return false, true
	}
	_, matched, decided = s.match(data)
	return matched, decided
}

// match finds the boundary whose delimiter starts data, trying inner boundaries first. Most mail clients require
// the line to end there. RFC 2046 section 5.1.1 allows trailing text, which is accepted if s.loose is set.
func (s *source) match(data []byte) (d delimiter, matched, decided bool) {
	longest := 0
	for i, boundary := range slices.Backward(s.boundaries) {
		b := boundary.line
		if len(data) < len(b) {
			if !s.eof && strings.HasPrefix(b, string(data)) {
				return d, false, false
			}
			continue
		}
		if string(data[:len(b)]) != b {
			continue
		}
		rest := data[len(b):min(len(data), len(b)+maxPadding)]
		end := bytes.IndexByte(rest, '\n')
		if end < 0 {
			if !s.eof && len(rest) < maxPadding {
				return d, false, false
			}
			end = len(rest)
		}
		rest = bytes.TrimRight(rest[:end], " \t\r")
		if len(rest) == 0 || string(rest) == "--" {
			return delimiter{index: i, isClose: len(rest) > 0}, true, true
		}
		if len(b) > longest {
			longest = len(b)
			d = delimiter{index: i, isClose: bytes.HasPrefix(rest, newlineDashes[1:])}
		}
	}
	if longest > 0 {
		s.anomalies |= LooseBoundary
	}
	return d, longest > 0 && s.loose, true
}

// atDelimiter reports whether the current line is a delimiter.
func (s *source) atDelimiter() bool {
	for {
		matched, decided := s.startsWithDelimiter(s.buf[s.r:s.w])
		if decided || !s.fill() {
			return matched
		}
	}
}

// isFullyBuffered reports whether all remaining input is in the buffer.
func (s *source) isFullyBuffered() bool { return s.eof }

// atEnd reports whether all input has been consumed.
func (s *source) atEnd() bool {
	for s.r == s.w {
		if !s.fill() {
			return true
		}
	}
	return false
}

// unread pushes back data that readLine or readChunk has just returned.
func (s *source) unread(data []byte) { s.r -= len(data) }

// readDelimiter consumes the delimiter line that ended a body. It returns false if the input ended instead.
func (s *source) readDelimiter() (delimiter, bool) {
	if !s.bol {
		return delimiter{}, false
	}
	for {
		d, matched, decided := s.match(s.buf[s.r:s.w])
		if !decided && s.fill() {
			continue
		}
		if matched {
			s.skipLine()
		}
		return d, matched
	}
}

// skipLine skips the rest of a line, however long.
func (s *source) skipLine() {
	for {
		line := s.readLine()
		if len(line) == 0 || line[len(line)-1] == '\n' {
			return
		}
	}
}

// guessBoundary infers the boundary of a multipart whose declared boundary is missing or does not appear near the
// start. It searches for a line that starts with -- and is followed by a Content- header.
func (s *source) guessBoundary(declared string) string {
	for s.w-s.r < initialBufferSize && s.fill() {
	}
	text := s.buf[s.r:min(s.w, s.r+initialBufferSize)]
	if declared != "" && bytes.Contains(text, []byte("--"+declared)) {
		return ""
	}
	for len(text) > 0 {
		line, rest, _ := bytes.Cut(text, newlineDashes[:1])
		if line = bytes.TrimRight(line, " \t\r"); len(line) > 2 && len(line) <= MaxBoundary && bytes.HasPrefix(line, newlineDashes[1:]) {
			if next := []byte("content-"); len(rest) > len(next) && bytes.EqualFold(rest[:len(next)], next) {
				return string(line[2:])
			}
		}
		text = rest
	}
	return ""
}
