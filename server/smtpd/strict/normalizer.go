package strict

import "bytes"

// lineState says what stands before the next octet of a message.
type lineState uint8

const (
	midLine   lineState = iota // others of the same line
	afterCRLF                  // or nothing: the message begins
	afterLF                    // a single LF
	afterDot                   // a single LF and a dot
)

// normalizer gives the text of a message as all servers understand it: each line ends in
// CRLF, and no CR, LF or NUL stands anywhere else. What comes in is
//
//   - an LF, with any number of CRs before it: the end of a line;
//   - another CR, or a NUL: a blank, as one program takes it for a line end and another
//     does not.
//
// In DATA it also takes off the dots that RFC 5321 section 4.5.2 has put before lines that
// begin with one. After a single LF a client may or may not have done so: of two dots one
// is taken off, one alone is text.
type normalizer struct {
	chunked       bool // there are no dots to take off
	state         lineState
	pendingCRs    int  // CRs that came last
	pendingSpaces int  // of them, those that are to be given as blanks
	pendingLF     bool // half of a CRLF was given
}

// hasPending reports that the next octets must go through mend, clean as they may be.
func (z *normalizer) hasPending() bool {
	return z.pendingCRs > 0 || z.pendingLF || z.pendingSpaces > 0 || z.state == afterLF || z.state == afterDot
}

// normalize gives octets of src, in which there is something to mend (stray), or of which the
// first belong to such. It returns how many it has put into p, and how many of src are used.
func (z *normalizer) normalize(p, src []byte, irregular bool) (n, used int) {
	for n < len(p) {
		switch {
		case z.pendingSpaces > 0:
			z.pendingSpaces--
			p[n] = ' '
			n++
			continue
		case z.pendingLF:
			z.pendingLF = false
			p[n] = '\n'
			n++
			continue
		case used == len(src) || !irregular && !z.hasPending():
			return n, used
		}
		ch := src[used]
		if z.pendingCRs > 0 && ch != '\r' && ch != '\n' {
			z.pendingSpaces, z.pendingCRs, z.state = z.pendingCRs, 0, midLine
			continue
		}
		used++
		switch ch {
		case '\r':
			z.pendingCRs++
			continue
		case '\n':
			z.state = afterLF
			if z.pendingCRs > 0 {
				z.state = afterCRLF
			}
			z.pendingCRs, z.pendingLF = 0, true
			ch = '\r'
		case '.':
			if z.consumeDot() {
				continue
			}
		case 0:
			ch = ' '
			z.state = midLine
		default:
			z.state = midLine
		}
		p[n] = ch
		n++
	}
	return n, used
}

// consumeDot takes a dot and reports that it is not part of the text.
func (z *normalizer) consumeDot() bool {
	prev := z.state
	z.state = midLine
	if prev == afterLF {
		z.state = afterDot
	}
	return !z.chunked && (prev == afterCRLF || prev == afterDot)
}

// copyClean gives octets of src, in which there is nothing to mend. A CR at its end is kept
// back, for the next octet may be no LF.
func (z *normalizer) copyClean(p, src []byte) (n, used int) {
	for n < len(p) && used < len(src) {
		if z.state == afterCRLF && !z.chunked && src[used] == '.' {
			z.state = midLine
			used++
			continue
		}
		line := src[used:min(len(src), used+len(p)-n)]
		if !z.chunked {
			line = beforeDotLine(line)
		}
		n += copy(p[n:], line)
		used += len(line)
		z.state = midLine
		if line[len(line)-1] == '\n' {
			z.state = afterCRLF
		}
	}
	if n > 0 && used == len(src) && src[used-1] == '\r' {
		n--
		z.pendingCRs = 1
	}
	return n, used
}

// beforeDotLine is text up to the next line that begins with a dot.
func beforeDotLine(data []byte) []byte {
	dot := bytes.IndexByte(data, '.') // base64 has none, and that is found out ten times as fast
	if dot < 0 {
		return data
	}
	from := max(0, dot-1)
	if i := bytes.Index(data[from:], []byte("\n.")); i >= 0 {
		return data[:from+i+1]
	}
	return data
}

// finish is called when the whole text was given to the mender: CRs that are left are text.
func (z *normalizer) finish() { z.pendingSpaces, z.pendingCRs = z.pendingCRs, 0 }
