package mimeparse

import (
	"bytes"
	"io"
	"strings"
)

// The buffer is all that a message costs while it is read, whatever its size.
// It begins small, for most messages are.
const (
	initialBufferSize   = 8 << 10
	maxBufferSize       = 64 << 10
	maxNestedBufferSize = 16 << 10 // of a message inside the message: there may be MaxDepth of them
)

// maxEmptyReads is how often in a row a reader may give nothing before it counts as broken.
const maxEmptyReads = 100

// maxPadding is how much white space may follow a boundary on its line. A line with more is
// taken for one that only begins like a delimiter.
const maxPadding = 256

// source is the text of a message in a buffer, and the boundaries at which the body
// that is being read may end.
type source struct {
	in        io.Reader
	buf       []byte
	r, w      int
	maxBuffer int   // that buf may become
	size      int64 // bytes that in has given
	eof       bool  // in has no more
	err       error // why, if it is not io.EOF

	boundaries []boundary // of the multiparts that are open, the innermost last
	bol        bool       // buf[r:] is the beginning of a line
	loose      bool       // a line that only begins like a delimiter is one
	anomalies  Anomalies
}

// boundary is a delimiter line of RFC 2046 section 5.1.1.
type boundary struct {
	line           string // begins with --
	hasOutsideText bool   // text stands outside of its parts
	seen           bool   // a part has begun with it
	closed         bool   // its last line has come
}

// delimiter says which boundary a line is, and whether it is the last one (--boundary--).
type delimiter struct {
	index   int
	isClose bool
}

func (s *source) reset(in io.Reader, mode Mode, maxBuffer int) {
	buf := s.buf
	if buf == nil {
		buf = make([]byte, initialBufferSize)
	}
	*s = source{in: in, buf: buf, maxBuffer: maxBuffer, loose: mode == Alternate, boundaries: s.boundaries[:0], bol: true}
}

// fill fills the buffer, or learns that the text has ended. False means that neither can be: the
// buffer is full, or the end is known. What was taken from the buffer before is no longer valid.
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
	if size > len(s.buf) {
		buf := make([]byte, size)
		s.w = copy(buf, s.buf[:s.w])
		s.buf = buf
	}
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

// readLine returns the next line with its end, or as much of it as fits into the buffer.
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

// readChunk returns the next bytes of the body, as they stand there, and nil at its end: at a
// delimiter line or where the text ends. They are valid until the next call. The end of the
// line before a delimiter belongs to the delimiter (RFC 2046 section 5.1.1).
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

// findDelimiter says how much of data certainly belongs to the body. If that is nothing, found
// says whether a delimiter line stands here; the end of the line before it is then taken.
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

// partialDelimiterLen is how many bytes at the end of data may be the end of the line before a delimiter.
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

// startsWithDelimiter says whether a delimiter line begins data, which is the beginning of a line. It is
// not sure if more of the line is needed.
func (s *source) startsWithDelimiter(data []byte) (matched, decided bool) {
	if len(s.boundaries) == 0 || len(data) > 1 && (data[0] != '-' || data[1] != '-') {
		return false, true
	}
	_, matched, decided = s.match(data)
	return matched, decided
}

// match finds the boundary whose delimiter line begins data, the inner before the outer. For most
// programs the line has nothing else; by RFC 2046 section 5.1.1 it may go on.
func (s *source) match(data []byte) (d delimiter, matched, decided bool) {
	longest := 0
	for i := len(s.boundaries) - 1; i >= 0; i-- {
		b := s.boundaries[i].line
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

// atDelimiter says whether a delimiter line stands at the beginning of this line.
func (s *source) atDelimiter() bool {
	for {
		matched, decided := s.startsWithDelimiter(s.buf[s.r:s.w])
		if decided || !s.fill() {
			return matched
		}
	}
}

// isFullyBuffered says that all of the text is in the buffer.
func (s *source) isFullyBuffered() bool { return s.eof }

// atEnd says whether nothing follows.
func (s *source) atEnd() bool {
	for s.r == s.w {
		if !s.fill() {
			return true
		}
	}
	return false
}

// unread gives back what line or piece has just returned.
func (s *source) unread(data []byte) { s.r -= len(data) }

// readDelimiter takes the delimiter line at which a body has ended. False means that the text has
// ended instead.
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

// guessBoundary finds the boundary of a multipart that states none, or one that is not in sight: a line
// with -- before a line that begins like a field of a part.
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
