// Package textfile reads tables, mail and other files of text, as people and their programs save
// them.
package textfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// Text gives a file as UTF-8 without a byte-order mark, its lines ended by \n alone. It
// knows UTF-16 by its mark, or by the zeros beside the first two letters.
func Text(r io.Reader) io.Reader {
	in := bufio.NewReaderSize(r, 32<<10)
	b, _ := in.Peek(4)
	switch what := noText(b); {
	case what != nil:
		return failing{what}
	case len(b) < 2:
	case b[0] == 0xfe && b[1] == 0xff, b[0] == 0 && b[1] != 0:
		return &lines{r: &wide{r: in, order: binary.BigEndian}}
	case b[0] == 0xff && b[1] == 0xfe, b[0] != 0 && b[1] == 0:
		return &lines{r: &wide{r: in, order: binary.LittleEndian}}
	case b[0] == 0xef && b[1] == 0xbb:
		if b, _ = in.Peek(3); len(b) == 3 && b[2] == 0xbf {
			in.Discard(3)
		}
	}
	return &lines{r: in}
}

// failing is a reader of a file that cannot be read as text.
type failing struct{ why error }

func (f failing) Read([]byte) (int, error) { return 0, f.why }

// noText tells a file by its first bytes that is none of text.
func noText(begin []byte) error {
	for _, form := range []struct{ begins, what string }{
		{"PK\x03\x04", "the file is a workbook or ZIP archive; if it is a spreadsheet, save the sheet as \"CSV UTF-8\""},
		{"\xd0\xcf\x11\xe0", "the file is a legacy Excel workbook; save the sheet as \"CSV UTF-8\""},
		{"\x1f\x8b\x08", "the file is compressed; decompress it first: zcat FILE | bsmtpd … -"},
		{"%PDF", "the file is a PDF; save the table as \"CSV UTF-8\""},
	} {
		if bytes.HasPrefix(begin, []byte(form.begins)) {
			return errors.New(form.what)
		}
	}
	return nil
}

// Whole is Text for a small file that was read already, such as a list or a secret.
func Whole(file []byte) ([]byte, error) {
	text, err := io.ReadAll(Text(bytes.NewReader(file)))
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = errors.New("the file contains truncated UTF-16; save it as UTF-8")
	}
	return bytes.TrimSuffix(text, []byte{endOfFile}), err
}

// Letters gives a word that was typed or saved somewhere as UTF-8. What is none has the letters of Windows.
func Letters(s string) string {
	s = strings.TrimPrefix(s, string(mark))
	if !utf8.ValidString(s) {
		s, _ = charmap.Windows1252.NewDecoder().String(s) // never fails
	}
	return s
}

// isTwiceEncoded reports UTF-8 that a program has taken for letters of Windows and saved as such: KÃ¶ln.
func isTwiceEncoded(s string) bool {
	i := strings.IndexAny(s, "ÂÃ")
	if i < 0 {
		return false
	}
	once, err := charmap.Windows1252.NewEncoder().String(s)
	return err == nil && utf8.ValidString(once)
}

const mark = '\ufeff'

// wide turns UTF-16 into UTF-8.
type wide struct {
	r     *bufio.Reader
	order binary.ByteOrder
	out   []byte // not yet taken
	high  rune   // the first half of a pair; 0: none
}

func (w *wide) Read(p []byte) (int, error) {
	for len(w.out) == 0 {
		// What has come is given before more is waited for.
		for w.out = w.out[:0]; len(w.out) == 0 || w.r.Buffered() >= 2 && len(w.out) < 16<<10; {
			var two [2]byte
			if _, err := io.ReadFull(w.r, two[:]); err != nil {
				if len(w.out) > 0 {
					break
				}
				return 0, err // half a letter at the end is io.ErrUnexpectedEOF
			}
			w.take(rune(w.order.Uint16(two[:])))
		}
	}
	n := copy(p, w.out)
	w.out = w.out[n:]
	return n, nil
}

func (w *wide) take(r rune) {
	switch {
	case w.high != 0:
		r, w.high = utf16.DecodeRune(w.high, r), 0
	case r >= 0xd800 && r < 0xdc00:
		w.high = r
		return
	case r == mark:
		return
	}
	w.out = utf8.AppendRune(w.out, r)
}

// lines makes one \n of whatever ends a line: \r\n, the \r of old spreadsheets for
// Macintosh, or the \r\r\n of scripts on Windows.
type lines struct {
	r    io.Reader
	last bool // the last byte was a \r, whose line has ended
}

func (l *lines) Read(p []byte) (int, error) {
	for {
		n, err := l.r.Read(p)
		out := p[:0]
		for _, c := range p[:n] {
			switch {
			case c == '\r' && l.last, c == '\n' && l.last:
				l.last = c == '\r'
				continue
			case c == '\r':
				l.last, c = true, '\n'
			default:
				l.last = false
			}
			out = append(out, c)
		}
		if len(out) > 0 || err != nil || len(p) == 0 {
			return len(out), err
		}
	}
}
