package strict

import (
	"bytes"
	"fmt"

	"bsmtpd/mail"
)

// content looks through the octets of one message, in pieces of any size. It
// never looks at single octets: a line costs one call of bytes.IndexByte at most, or three near an odd one.
//
// The end of data is CRLF "." CRLF and nothing else (RFC 5321 section 4.1.1.4).
// After the first fault content only looks for the end, so that the client, who
// is still sending, is answered at the right place.
type content struct {
	dots    bool  // DATA: there are stuffed dots and an end of data
	mended  bool  // single CRs and LFs and NULs are no faults: mender makes good what they are
	maxLine int   // octets, CRLF not counted; 0: any number
	maxSize int64 // octets, stuffed dots and the end of data not counted

	fault *Fault // the first
	stray bool   // what was last looked through has something to mend
	size  int64  // octets so far, counted as for maxSize
	lines int    // that have ended
	col   int    // octets of the current line
	bol   bool   // the last octets were CRLF, or there were none
	cr    bool   // the last octet was a CR
	lone  bool   // the current line is a dot, or a dot and a CR: perhaps the end
}

// scan looks at b and returns how much of it belongs to the message: all, or up
// to the end of data, which is part of n.
func (k *content) scan(b []byte) (n int, end bool) {
	k.stray = false
	for odd := 0; n < len(b); { // up to odd the lines are looked at one by one
		if k.bol && n >= odd {
			length, plain := k.plainLines(b[n:])
			if odd = n + length; plain {
				n = odd
			}
		}
		i := bytes.IndexByte(b[n:], '\n')
		if i < 0 {
			k.text(b[n:])
			return len(b), false
		}
		k.text(b[n : n+i])
		n += i + 1
		if k.newline() {
			return n, true
		}
	}
	return n, false
}

// plainLines takes the lines at the beginning of b that end in CRLF, have no dot to take off and are within all
// limits, and says how long they are. If there is another CR or LF in them, or a NUL, it takes none.
func (k *content) plainLines(b []byte) (n int, plain bool) {
	b = b[:max(0, min(int64(len(b)), k.maxSize-k.size))]
	lines, length, alike := 0, 0, 0
	for n < len(b) && (b[n] != '.' || !k.dots) {
		// The lines of an attachment are all of one length. Whether none was passed over is counted below.
		if end := n + length; alike < 3 || end > len(b) || b[end-1] != '\n' || b[end-2] != '\r' {
			i := bytes.IndexByte(b[n:], '\n')
			if i < 1 || b[n+i-1] != '\r' || k.maxLine > 0 && i-1 > k.maxLine {
				break
			}
			if alike++; i+1 != length {
				length, alike = i+1, 1
			}
		}
		n += length
		lines++
	}
	if b = b[:n]; bytes.Count(b, []byte{'\r'}) != lines || bytes.Count(b, []byte{'\n'}) != lines || bytes.IndexByte(b, 0) >= 0 {
		return n, false
	}
	k.size += int64(n)
	k.lines += lines
	return n, true
}

// text takes octets of a line, among them no LF.
func (k *content) text(t []byte) {
	if len(t) == 0 {
		return
	}
	if k.bol {
		k.bol = false
		if k.dots && t[0] == '.' {
			k.lone = true
			if t = t[1:]; len(t) == 0 {
				return
			}
		}
	}
	if k.cr {
		k.cr, k.lone = false, false
		k.col++
		k.bareCR()
	}
	k.size += int64(len(t))
	if last := len(t) - 1; t[last] == '\r' {
		k.cr = true
		t = t[:last]
	}
	if len(t) == 0 {
		return
	}
	k.lone = false
	if k.fault != nil {
		return
	}
	k.col += len(t)
	if bytes.IndexByte(t, '\r') >= 0 {
		k.bareCR()
	}
	if bytes.IndexByte(t, 0) >= 0 {
		k.odd(NUL, mail.Status{5, 6, 0}, "a NUL octet")
	}
	if k.maxLine > 0 && k.col > k.maxLine {
		k.bad(LongLine, mail.Status{5, 6, 0}, fmt.Sprintf("more than %d octets; wrap it or use a transfer encoding", k.maxLine))
	}
	k.checkSize()
}

// newline takes an LF and reports whether it ended the data.
func (k *content) newline() bool {
	crlf := k.cr
	k.cr = false
	switch {
	case !crlf:
		k.size++ // for the CR that it gets
		k.odd(LineEnding, status552, "a bare LF; lines must end in CRLF")
	case k.lone:
		k.size-- // the CR of the end of data
		return true
	}
	k.size++
	k.lines++
	k.col, k.lone, k.bol = 0, false, crlf
	k.checkSize()
	return false
}

// finish takes the end of a message whose length is known.
func (k *content) finish() {
	if k.cr {
		k.bareCR()
	}
}

func (k *content) bareCR() { k.odd(LineEnding, status552, "a bare CR; lines must end in CRLF") }

// odd is a fault only where nothing is mended.
func (k *content) odd(cause Cause, status mail.Status, what string) {
	if k.mended {
		k.stray = true
		return
	}
	k.bad(cause, status, what)
}

func (k *content) bad(cause Cause, status mail.Status, what string) {
	if k.fault == nil {
		k.fault = fault(cause, 550, status, fmt.Sprintf("line %d of the message has %s", k.lines+1, what))
	}
}

func (k *content) checkSize() {
	if k.size > k.maxSize && k.fault == nil {
		k.fault = tooLarge(k.maxSize)
	}
}
