package strict

import "bytes"

// lineStart says what stands before the next octet of a message.
type lineStart uint8

const (
	amid      lineStart = iota // others of the same line
	afterCRLF                  // or nothing: the message begins
	afterLF                    // a single LF
	afterDot                   // a single LF and a dot
)

// mender gives the text of a message as all servers understand it: each line ends in
// CRLF, and no CR, LF or NUL stands anywhere else. What comes in is
//
//   - an LF, with any number of CRs before it: the end of a line;
//   - another CR, or a NUL: a blank, as one program takes it for a line end and another
//     does not.
//
// In DATA it also takes off the dots that RFC 5321 section 4.5.2 has put before lines that
// begin with one. After a single LF a client may or may not have done so: of two dots one
// is taken off, one alone is text.
type mender struct {
	chunked bool // there are no dots to take off
	line    lineStart
	crs     int  // CRs that came last
	blanks  int  // of them, those that are to be given as blanks
	lf      bool // half of a CRLF was given
}

// due reports that the next octets must go through mend, clean as they may be.
func (m *mender) due() bool {
	return m.crs > 0 || m.lf || m.blanks > 0 || m.line == afterLF || m.line == afterDot
}

// mend gives octets of src, in which there is something to mend (stray), or of which the
// first belong to such. It returns how many it has put into p, and how many of src are used.
func (m *mender) mend(p, src []byte, stray bool) (n, used int) {
	for n < len(p) {
		switch {
		case m.blanks > 0:
			m.blanks--
			p[n] = ' '
			n++
			continue
		case m.lf:
			m.lf = false
			p[n] = '\n'
			n++
			continue
		case used == len(src) || !stray && !m.due():
			return n, used
		}
		ch := src[used]
		if m.crs > 0 && ch != '\r' && ch != '\n' {
			m.blanks, m.crs, m.line = m.crs, 0, amid
			continue
		}
		used++
		switch ch {
		case '\r':
			m.crs++
			continue
		case '\n':
			m.line = afterLF
			if m.crs > 0 {
				m.line = afterCRLF
			}
			m.crs, m.lf = 0, true
			ch = '\r'
		case '.':
			if m.stuffed() {
				continue
			}
		case 0:
			ch = ' '
			m.line = amid
		default:
			m.line = amid
		}
		p[n] = ch
		n++
	}
	return n, used
}

// stuffed takes a dot and reports that it is not part of the text.
func (m *mender) stuffed() bool {
	was := m.line
	m.line = amid
	if was == afterLF {
		m.line = afterDot
	}
	return !m.chunked && (was == afterCRLF || was == afterDot)
}

// copy gives octets of src, in which there is nothing to mend. A CR at its end is kept
// back, for the next octet may be no LF.
func (m *mender) copy(p, src []byte) (n, used int) {
	for n < len(p) && used < len(src) {
		if m.line == afterCRLF && !m.chunked && src[used] == '.' {
			m.line = amid
			used++
			continue
		}
		line := src[used:min(len(src), used+len(p)-n)]
		if !m.chunked {
			line = beforeDotted(line)
		}
		n += copy(p[n:], line)
		used += len(line)
		m.line = amid
		if line[len(line)-1] == '\n' {
			m.line = afterCRLF
		}
	}
	if n > 0 && used == len(src) && src[used-1] == '\r' {
		n--
		m.crs = 1
	}
	return n, used
}

// beforeDotted is text up to the next line that begins with a dot.
func beforeDotted(text []byte) []byte {
	dot := bytes.IndexByte(text, '.') // base64 has none, and that is found out ten times as fast
	if dot < 0 {
		return text
	}
	from := max(0, dot-1)
	if i := bytes.Index(text[from:], []byte("\n.")); i >= 0 {
		return text[:from+i+1]
	}
	return text
}

// end is called when the whole text was given to the mender: CRs that are left are text.
func (m *mender) end() { m.blanks, m.crs = m.crs, 0 }
