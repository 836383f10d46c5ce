package strict

import "bytes"

// lineState describes what precedes the next octet of a message.
type lineState uint8

const (
	midLine   lineState = iota // other octets of the same line
	afterCRLF                  // CRLF, or the start of the message
	afterLF                    // a bare LF
	afterDot                   // a bare LF and a dot
)

// normalizer rewrites message data so that all servers parse it alike. Every line ending in its output is CRLF, and
// there is no other CR, LF or NUL.
//
//   - An LF preceded by any number of CRs becomes CRLF.
//   - Any other CR, and NUL, become a space, because programs disagree about whether they end a line.
//
// For DATA it also removes dot-stuffing (RFC 5321 section 4.5.2). A client may or may not stuff a dot that follows
// a bare LF, so there two dots become one and a single dot is kept.
type normalizer struct {
	chunked       bool // BDAT, which has no dot-stuffing
	state         lineState
	pendingCRs    int  // trailing CRs, withheld until the next octet is known
	pendingSpaces int  // bare CRs that have yet to be output as spaces
	pendingLF     bool // the CR of a CRLF was output, but not the LF
}

// hasPending reports whether the next octets must go through normalize even if they are clean.
func (z *normalizer) hasPending() bool {
	return z.pendingCRs > 0 || z.pendingLF || z.pendingSpaces > 0 || z.state == afterLF || z.state == afterDot
}

// normalize is the slow path, which converts src to p octet by octet. If irregular is false, src is clean, and it
// stops once the pending state is resolved. It returns the number of octets written to p and consumed from src.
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

// consumeDot updates the state for a dot and reports whether the dot must be dropped.
func (z *normalizer) consumeDot() bool {
	prev := z.state
	z.state = midLine
	if prev == afterLF {
		z.state = afterDot
	}
	return !z.chunked && (prev == afterCRLF || prev == afterDot)
}

// copyClean is the fast path for data that needs only dot-stuffing removed. It withholds a trailing CR, because the
// next octet may not be LF.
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

// beforeDotLine returns the prefix of data that precedes the next line that starts with a dot.
func beforeDotLine(data []byte) []byte {
	dot := bytes.IndexByte(data, '.') // ten times faster than bytes.Index, and base64 has no dots
	if dot < 0 {
		return data
	}
	from := max(0, dot-1)
	if i := bytes.Index(data[from:], []byte("\n.")); i >= 0 {
		return data[:from+i+1]
	}
	return data
}

// finish converts any withheld CRs to pending spaces at the end of the message.
func (z *normalizer) finish() { z.pendingSpaces, z.pendingCRs = z.pendingCRs, 0 }
