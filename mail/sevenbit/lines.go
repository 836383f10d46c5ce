package sevenbit

import (
	"bytes"
	"errors"
	"io"
)

const (
	maxLine = 998 // octets without the CRLF (RFC 5321 section 4.5.3.1.6)
	foldAt  = 900 // where a line that is too long is broken, or at the next blank
	breakAt = 980 // where it is broken, blank or not
)

// HasLongLine reads a message through and reports a line that SMTP does not have.
func HasLongLine(r io.Reader) (bool, error) {
	var l lines
	_, err := io.Copy(&l, r)
	if err == errLong {
		return true, nil
	}
	return false, err
}

// lines is a writer that fails at the first line that is too long.
type lines struct{ at int }

var errLong = errors.New("line too long")

func (l *lines) Write(p []byte) (int, error) {
	n := len(p)
	for {
		i := bytes.IndexByte(p, '\n')
		if i < 0 {
			if l.at += len(p); l.at > maxLine+1 { // the last may be a CR
				return 0, errLong
			}
			return n, nil
		}
		if l.at+i > maxLine+1 {
			return 0, errLong
		}
		l.at, p = 0, p[i+1:]
	}
}

func hasLongLine(field []byte) bool {
	_, err := new(lines).Write(field)
	return err != nil
}

// folder writes a header with lines that are short enough. A field is broken before a
// blank, which changes nothing (RFC 5322 section 2.2.3); where there is none, one comes in,
// behind a comma or the like if possible.
type folder struct {
	out  *bytes.Buffer
	at   int
	last byte
}

func (f *folder) write(p []byte) {
	for _, b := range p {
		switch {
		case b == '\n':
			f.at = -1
		case b == '\r':
		case f.at >= foldAt && (b == ' ' || b == '\t'):
			f.out.WriteString("\r\n")
			f.at = 0
		case f.at >= foldAt && bytes.IndexByte([]byte(",;:"), f.last) >= 0,
			f.at >= breakAt && b&0xc0 != 0x80: // not within a character
			f.out.WriteString("\r\n ")
			f.at = 1
		}
		f.out.WriteByte(b)
		f.at++
		f.last = b
	}
}

// wrapper writes content that is encoded already, and breaks lines where its encoding lets
// one do so.
type wrapper struct {
	passer
	soft   string // says that a line goes on: "=" in quoted-printable
	at     int
	escape int // octets of an escape that are still to come
}

func (w *wrapper) write(text []byte) {
	for i := range text {
		if w.at >= foldAt && w.escape == 0 {
			w.out.WriteString(w.soft + "\r\n")
			w.at = 0
		}
		before := w.out.Len()
		w.passer.write(text[i : i+1])
		w.at += w.out.Len() - before
		switch {
		case w.escape > 0:
			w.escape--
		case text[i] == '=' && w.soft != "":
			w.escape = 2
		}
	}
}

func (w *wrapper) newline(eol []byte) {
	w.at, w.escape = 0, 0
	w.passer.newline(eol)
}
