package strict

import (
	"bytes"
	"fmt"

	"bsmtpd/mail"
)

// dataScanner looks through the octets of one message, in pieces of any size. It
// never looks at single octets: a line costs one call of bytes.IndexByte at most, or three near an odd one.
//
// The end of data is CRLF "." CRLF and nothing else (RFC 5321 section 4.1.1.4).
// After the first fault content only looks for the end, so that the client, who
// is still sending, is answered at the right place.
type dataScanner struct {
	dotStuffed bool  // DATA: there are stuffed dots and an end of data
	lenient    bool  // single CRs and LFs and NULs are no faults: mender makes good what they are
	maxLine    int   // octets, CRLF not counted; 0: any number
	maxSize    int64 // octets, stuffed dots and the end of data not counted

	fault            *Fault // the first
	needsNormalizing bool   // what was last looked through has something to mend
	size             int64  // octets so far, counted as for maxSize
	lines            int    // that have ended
	col              int    // octets of the current line
	atLineStart      bool   // the last octets were CRLF, or there were none
	afterCR          bool   // the last octet was a CR
	loneDot          bool   // the current line is a dot, or a dot and a CR: perhaps the end
}

// scan looks at b and returns how much of it belongs to the message: all, or up
// to the end of data, which is part of n.
func (s *dataScanner) scan(b []byte) (n int, end bool) {
	s.needsNormalizing = false
	for slowUntil := 0; n < len(b); { // up to odd the lines are looked at one by one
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

// scanPlainLines takes the lines at the beginning of b that end in CRLF, have no dot to take off and are within all
// limits, and says how long they are. If there is another CR or LF in them, or a NUL, it takes none.
func (s *dataScanner) scanPlainLines(b []byte) (n int, plain bool) {
	b = b[:max(0, min(int64(len(b)), s.maxSize-s.size))]
	lines, length, sameLength := 0, 0, 0
	for n < len(b) && (b[n] != '.' || !s.dotStuffed) {
		// The lines of an attachment are all of one length. Whether none was passed over is counted below.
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

// scanText takes octets of a line, among them no LF.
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

// scanNewline takes an LF and reports whether it ended the data.
func (s *dataScanner) scanNewline() bool {
	crlf := s.afterCR
	s.afterCR = false
	switch {
	case !crlf:
		s.size++ // for the CR that it gets
		s.noteIrregular(CauseLineEnding, status552, "a bare LF; lines must end in CRLF")
	case s.loneDot:
		s.size-- // the CR of the end of data
		return true
	}
	s.size++
	s.lines++
	s.col, s.loneDot, s.atLineStart = 0, false, crlf
	s.checkSize()
	return false
}

// finish takes the end of a message whose length is known.
func (s *dataScanner) finish() {
	if s.afterCR {
		s.bareCR()
	}
}

func (s *dataScanner) bareCR() {
	s.noteIrregular(CauseLineEnding, status552, "a bare CR; lines must end in CRLF")
}

// noteIrregular is a fault only where nothing is mended.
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
