package sevenbit

import (
	"bytes"
	"errors"
	"io"
)

const (
	maxLine = 998 // octets without the CRLF (RFC 5321 section 4.5.3.1.6)
	foldAt  = 900 // a long line is broken at the first suitable place from this column
	breakAt = 980 // a header line is broken here even without a suitable place
)

// HasLongLine reports whether the message in r has a line longer than SMTP allows.
func HasLongLine(r io.Reader) (bool, error) {
	var l lineChecker
	_, err := io.Copy(&l, r)
	if err == errLineTooLong {
		return true, nil
	}
	return false, err
}

// lineChecker is a writer that fails at the first line that is too long.
type lineChecker struct{ column int }

var errLineTooLong = errors.New("line too long")

func (l *lineChecker) Write(p []byte) (int, error) {
	n := len(p)
	for {
		i := bytes.IndexByte(p, '\n')
		if i < 0 {
			if l.column += len(p); l.column > maxLine+1 { // the last byte may be the CR of a CRLF
				return 0, errLineTooLong
			}
			return n, nil
		}
		if l.column+i > maxLine+1 {
			return 0, errLineTooLong
		}
		l.column, p = 0, p[i+1:]
	}
}

func hasLongLine(field []byte) bool {
	_, err := new(lineChecker).Write(field)
	return err != nil
}

// headerFolder folds long header lines. It breaks before white space, which preserves the value (RFC 5322 section
// 2.2.3). Where there is none, it inserts a space, preferably after a comma, semicolon or colon.
type headerFolder struct {
	out    *bytes.Buffer
	column int
	last   byte
}

func (f *headerFolder) write(p []byte) {
	for _, b := range p {
		switch {
		case b == '\n':
			f.column = -1
		case b == '\r':
		case f.column >= foldAt && (b == ' ' || b == '\t'):
			f.out.WriteString("\r\n")
			f.column = 0
		case f.column >= foldAt && bytes.IndexByte([]byte(",;:"), f.last) >= 0,
			f.column >= breakAt && b&0xc0 != 0x80: // not inside a UTF-8 sequence
			f.out.WriteString("\r\n ")
			f.column = 1
		}
		f.out.WriteByte(b)
		f.column++
		f.last = b
	}
}

// lineWrapper copies already encoded content and breaks long lines where the encoding allows it.
type lineWrapper struct {
	passthrough
	softBreak  string // written before an inserted break: "=" in quoted-printable
	column     int
	escapeLeft int // remaining octets of the current =XX escape
}

func (w *lineWrapper) write(text []byte) {
	for i := range text {
		if w.column >= foldAt && w.escapeLeft == 0 {
			w.out.WriteString(w.softBreak + "\r\n")
			w.column = 0
		}
		before := w.out.Len()
		w.passthrough.write(text[i : i+1])
		w.column += w.out.Len() - before
		switch {
		case w.escapeLeft > 0:
			w.escapeLeft--
		case text[i] == '=' && w.softBreak != "":
			w.escapeLeft = 2
		}
	}
}

func (w *lineWrapper) newline(eol []byte) {
	w.column, w.escapeLeft = 0, 0
	w.passthrough.newline(eol)
}
