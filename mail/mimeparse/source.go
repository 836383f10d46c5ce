package mimeparse

import (
	"bytes"
	"io"
	"strings"
)

// The buffer is all that a message costs while it is read, whatever its size.
// It begins small, for most messages are.
const (
	smallBuffer = 8 << 10
	largeBuffer = 64 << 10
	innerBuffer = 16 << 10 // of a message inside the message: there may be MaxDepth of them
)

// maxEmptyReads is how often in a row a reader may give nothing before it counts as broken.
const maxEmptyReads = 100

// maxPadding is how much white space may follow a boundary on its line. A line with more is
// taken for one that only begins like a delimiter.
const maxPadding = 256

// source is the text of a message in a buffer, and the boundaries at which the body
// that is being read may end.
type source struct {
	in      io.Reader
	buf     []byte
	r, w    int
	largest int   // that buf may become
	size    int64 // bytes that in has given
	end     bool  // in has no more
	err     error // why, if it is not io.EOF

	open  []boundary // of the multiparts that are open, the innermost last
	bol   bool       // buf[r:] is the beginning of a line
	loose bool       // a line that only begins like a delimiter is one
	odd   Oddities
}

// boundary is a delimiter line of RFC 2046 section 5.1.1.
type boundary struct {
	line  string // begins with --
	text  bool   // text stands outside of its parts
	seen  bool   // a part has begun with it
	ended bool   // its last line has come
}

// delimiter says which boundary a line is, and whether it is the last one (--boundary--).
type delimiter struct {
	index int
	last  bool
}

func (s *source) reset(in io.Reader, how Reading, largest int) {
	buf := s.buf
	if buf == nil {
		buf = make([]byte, smallBuffer)
	}
	*s = source{in: in, buf: buf, largest: largest, loose: how == Second, open: s.open[:0], bol: true}
}

// more fills the buffer, or learns that the text has ended. False means that neither can be: the
// buffer is full, or the end is known. What was taken from the buffer before is no longer valid.
func (s *source) more() bool {
	if s.end {
		return false
	}
	if s.r > 0 {
		s.w = copy(s.buf, s.buf[s.r:s.w])
		s.r = 0
	}
	size := len(s.buf)
	switch {
	case s.w == size, s.size >= smallBuffer:
		size = min(2*size, s.largest)
	}
	if size > len(s.buf) {
		buf := make([]byte, size)
		s.w = copy(buf, s.buf[:s.w])
		s.buf = buf
	}
	had := s.w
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
			s.end = true
			if err != io.EOF {
				s.err = err
			}
			break
		}
	}
	return s.w > had || s.end
}

// line returns the next line with its end, or as much of it as fits into the buffer.
func (s *source) line() []byte {
	seen := 0
	for {
		data := s.buf[s.r:s.w]
		if i := bytes.IndexByte(data[seen:], '\n'); i >= 0 {
			s.r += seen + i + 1
			s.bol = true
			return data[:seen+i+1]
		}
		seen = len(data)
		if !s.more() {
			data = s.buf[s.r:s.w]
			s.r = s.w
			s.bol = len(data) == 0 && s.bol
			return data
		}
	}
}

// piece returns the next bytes of the body, as they stand there, and nil at its end: at a
// delimiter line or where the text ends. They are valid until the next call. The end of the
// line before a delimiter belongs to the delimiter (RFC 2046 section 5.1.1).
func (s *source) piece() []byte {
	for {
		data := s.buf[s.r:s.w]
		cut, found := len(data), false
		if len(s.open) > 0 {
			cut, found = s.search(data)
		}
		if cut > 0 {
			s.r += cut
			s.bol = false
			return data[:cut]
		}
		if found {
			return nil
		}
		if !s.more() {
			data = s.buf[s.r:s.w]
			s.r = s.w
			if len(data) == 0 {
				return nil
			}
			return data
		}
	}
}

// search says how much of data certainly belongs to the body. If that is nothing, found
// says whether a delimiter line stands here; the end of the line before it is then taken.
func (s *source) search(data []byte) (cut int, found bool) {
	if s.bol {
		is, sure := s.delimits(data)
		if is || !sure {
			return 0, is
		}
	}
	for from := 0; ; {
		i := bytes.Index(data[from:], newDash)
		if i < 0 {
			return len(data) - s.undecided(data), false
		}
		i += from
		is, sure := s.delimits(data[i+1:])
		if is || !sure {
			end := i
			if end > 0 && data[end-1] == '\r' {
				end--
			}
			if end == 0 && is {
				s.r += i + 1
				s.bol = true
			}
			return end, is
		}
		from = i + 1
	}
}

var newDash = []byte("\n--")

// undecided is how many bytes at the end of data may be the end of the line before a delimiter.
func (s *source) undecided(data []byte) int {
	if s.end {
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

// delimits says whether a delimiter line begins data, which is the beginning of a line. It is
// not sure if more of the line is needed.
func (s *source) delimits(data []byte) (is, sure bool) {
	if len(s.open) == 0 || len(data) > 1 && (data[0] != '-' || data[1] != '-') {
		return false, true
	}
	_, is, sure = s.match(data)
	return is, sure
}

// match finds the boundary whose delimiter line begins data, the inner before the outer. For most
// programs the line has nothing else; by RFC 2046 section 5.1.1 it may go on.
func (s *source) match(data []byte) (d delimiter, is, sure bool) {
	longest := 0
	for i := len(s.open) - 1; i >= 0; i-- {
		b := s.open[i].line
		if len(data) < len(b) {
			if !s.end && strings.HasPrefix(b, string(data)) {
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
			if !s.end && len(rest) < maxPadding {
				return d, false, false
			}
			end = len(rest)
		}
		rest = bytes.TrimRight(rest[:end], " \t\r")
		if len(rest) == 0 || string(rest) == "--" {
			return delimiter{index: i, last: len(rest) > 0}, true, true
		}
		if len(b) > longest {
			longest = len(b)
			d = delimiter{index: i, last: bytes.HasPrefix(rest, newDash[1:])}
		}
	}
	if longest > 0 {
		s.odd |= LooseBoundary
	}
	return d, longest > 0 && s.loose, true
}

// atDelimiter says whether a delimiter line stands at the beginning of this line.
func (s *source) atDelimiter() bool {
	for {
		is, sure := s.delimits(s.buf[s.r:s.w])
		if sure || !s.more() {
			return is
		}
	}
}

// ended says that all of the text is in the buffer.
func (s *source) ended() bool { return s.end }

// atEnd says whether nothing follows.
func (s *source) atEnd() bool {
	for s.r == s.w {
		if !s.more() {
			return true
		}
	}
	return false
}

// unread gives back what line or piece has just returned.
func (s *source) unread(data []byte) { s.r -= len(data) }

// delimiter takes the delimiter line at which a body has ended. False means that the text has
// ended instead.
func (s *source) delimiter() (delimiter, bool) {
	if !s.bol {
		return delimiter{}, false
	}
	for {
		d, is, sure := s.match(s.buf[s.r:s.w])
		if !sure && s.more() {
			continue
		}
		if is {
			s.skipLine()
		}
		return d, is
	}
}

// skipLine skips the rest of a line, however long.
func (s *source) skipLine() {
	for {
		line := s.line()
		if len(line) == 0 || line[len(line)-1] == '\n' {
			return
		}
	}
}

// guess finds the boundary of a multipart that states none, or one that is not in sight: a line
// with -- before a line that begins like a field of a part.
func (s *source) guess(stated string) string {
	for s.w-s.r < smallBuffer && s.more() {
	}
	text := s.buf[s.r:min(s.w, s.r+smallBuffer)]
	if stated != "" && bytes.Contains(text, []byte("--"+stated)) {
		return ""
	}
	for len(text) > 0 {
		line, rest, _ := bytes.Cut(text, newDash[:1])
		if line = bytes.TrimRight(line, " \t\r"); len(line) > 2 && len(line) <= MaxBoundary && bytes.HasPrefix(line, newDash[1:]) {
			if next := []byte("content-"); len(rest) > len(next) && bytes.EqualFold(rest[:len(next)], next) {
				return string(line[2:])
			}
		}
		text = rest
	}
	return ""
}
