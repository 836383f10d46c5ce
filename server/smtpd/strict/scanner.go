package strict

import (
	"bytes"
	"fmt"

	"bsmtpd/mail"
)

// dataScanner validates the data of one message, which may arrive in pieces of any size. It never loops over single
// octets: a line costs at most one call of bytes.IndexByte, or three near an irregular line.
//
// Only CRLF "." CRLF ends the data (RFC 5321 section 4.1.1.4). After the first fault the scanner only searches for
// the end, so that the reply is sent when the client expects it.
type dataScanner struct {
	dotStuffed bool  // DATA, which has dot-stuffing and an end-of-data marker
	lenient    bool  // leave bare CR, bare LF and NUL to the normalizer instead of rejecting them
	maxLine    int   // octets, excluding CRLF; 0 means no limit
	maxSize    int64 // octets, excluding stuffed dots and the end-of-data marker

	fault            *Fault // the first fault found
	needsNormalizing bool   // the last scanned piece contains irregular octets
	size             int64  // octets so far, counted as for maxSize
	lines            int    // number of complete lines
	col              int    // octets of the current line
	atLineStart      bool   // after CRLF, or at the start of the message
	afterCR          bool   // the last octet was a CR
	loneDot          bool   // the line so far is "." or ".\r", and may be the end-of-data marker
}

// scan validates b and returns how many of its octets belong to the message. That is len(b), unless end reports
// that the first n octets finish with the end-of-data marker.
func (s *dataScanner) scan(b []byte) (n int, end bool) {
	s.needsNormalizing = false
	for slowUntil := 0; n < len(b); { // lines before slowUntil are checked individually
		if s.atLineStart && n >= slowUntil {
			length, plain := s.scanPlainLines(b[n:])
			if slowUntil = n + length; plain {
				n = slowUntil
			}
		}
		i := bytes.IndexByte(b[n:], '\n')
		if i < 0 {
			s.scanText(b[n:])
			return len(b), false
		}
		s.scanText(b[n : n+i])
		n += i + 1
		if s.scanNewline() {
			return n, true
		}
	}
	return n, false
}

// scanPlainLines is the fast path. It returns the length of the leading lines of b that end in CRLF, are not
// dot-stuffed and are within all limits. If they contain a bare CR, bare LF or NUL, plain is false and none is
// consumed.
func (s *dataScanner) scanPlainLines(b []byte) (n int, plain bool) {
	b = b[:max(0, min(int64(len(b)), s.maxSize-s.size))]
	lines, length, sameLength := 0, 0, 0
	for n < len(b) && (b[n] != '.' || !s.dotStuffed) {
		// Lines of an attachment have equal length, so predict the next line ending. The counts below detect any
		// that were skipped.
		if end := n + length; sameLength < 3 || end > len(b) || b[end-1] != '\n' || b[end-2] != '\r' {
			i := bytes.IndexByte(b[n:], '\n')
			if i < 1 || b[n+i-1] != '\r' || s.maxLine > 0 && i-1 > s.maxLine {
				break
			}
			if sameLength++; i+1 != length {
				length, sameLength = i+1, 1
			}
		}
		n += length
		lines++
	}
	if b = b[:n]; bytes.Count(b, []byte{'\r'}) != lines || bytes.Count(b, []byte{'\n'}) != lines || bytes.IndexByte(b, 0) >= 0 {
		return n, false
	}
	s.size += int64(n)
	s.lines += lines
	return n, true
}

// scanText validates part of a line. t contains no LF.
func (s *dataScanner) scanText(t []byte) {
	if len(t) == 0 {
		return
	}
	if s.atLineStart {
		s.atLineStart = false
		if s.dotStuffed && t[0] == '.' {
			s.loneDot = true
			if t = t[1:]; len(t) == 0 {
				return
			}
		}
	}
	if s.afterCR {
		s.afterCR, s.loneDot = false, false
		s.col++
		s.bareCR()
	}
	s.size += int64(len(t))
	if last := len(t) - 1; t[last] == '\r' {
		s.afterCR = true
		t = t[:last]
	}
	if len(t) == 0 {
		return
	}
	s.loneDot = false
	if s.fault != nil {
		return
	}
	s.col += len(t)
	if bytes.IndexByte(t, '\r') >= 0 {
		s.bareCR()
	}
	if bytes.IndexByte(t, 0) >= 0 {
		s.noteIrregular(CauseNUL, mail.Status{5, 6, 0}, "a NUL octet")
	}
	if s.maxLine > 0 && s.col > s.maxLine {
		s.setFault(CauseLongLine, mail.Status{5, 6, 0}, fmt.Sprintf("more than %d octets; wrap it or use a transfer encoding", s.maxLine))
	}
	s.checkSize()
}

// scanNewline processes an LF and reports whether it ends the data.
func (s *dataScanner) scanNewline() bool {
	crlf := s.afterCR
	s.afterCR = false
	switch {
	case !crlf:
		s.size++ // for the CR that the normalizer adds
		s.noteIrregular(CauseLineEnding, status552, "a bare LF; lines must end in CRLF")
	case s.loneDot:
		s.size-- // exclude the CR of the end-of-data marker
		return true
	}
	s.size++
	s.lines++
	s.col, s.loneDot, s.atLineStart = 0, false, crlf
	s.checkSize()
	return false
}

// finish checks for a trailing bare CR at the end of a BDAT message.
func (s *dataScanner) finish() {
	if s.afterCR {
		s.bareCR()
	}
}

func (s *dataScanner) bareCR() {
	s.noteIrregular(CauseLineEnding, status552, "a bare CR; lines must end in CRLF")
}

// noteIrregular handles a bare CR, bare LF or NUL. It requests normalization in lenient mode, and records a fault
// otherwise.
func (s *dataScanner) noteIrregular(cause Cause, status mail.Status, problem string) {
	if s.lenient {
		s.needsNormalizing = true
		return
	}
	s.setFault(cause, status, problem)
}

func (s *dataScanner) setFault(cause Cause, status mail.Status, problem string) {
	if s.fault == nil {
		s.fault = newFault(cause, 550, status, fmt.Sprintf("line %d of the message has %s", s.lines+1, problem))
	}
}

func (s *dataScanner) checkSize() {
	if s.size > s.maxSize && s.fault == nil {
		s.fault = tooLarge(s.maxSize)
	}
}
