// Package textfile reads tables, lists and mail from text files, tolerating the encodings and formats in which
// users' programs save them. [Reader] and [Writer] handle CSV tables, [Lines] reads lists, and [Messages] reads
// single messages and mbox files.
package textfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// NewDecoder returns a reader that converts r to UTF-8 without a byte order mark and with \n line endings. It
// detects UTF-16 by its byte order mark, or by a zero byte in the first character.
func NewDecoder(r io.Reader) io.Reader {
	in := bufio.NewReaderSize(r, 32<<10)
	b, _ := in.Peek(4)
	switch formatErr := rejectBinary(b); {
	case formatErr != nil:
		return errReader{formatErr}
	case len(b) < 2:
	case b[0] == 0xfe && b[1] == 0xff, b[0] == 0 && b[1] != 0:
		return &newlineReader{r: &utf16Reader{r: in, order: binary.BigEndian}}
	case b[0] == 0xff && b[1] == 0xfe, b[0] != 0 && b[1] == 0:
		return &newlineReader{r: &utf16Reader{r: in, order: binary.LittleEndian}}
	case b[0] == 0xef && b[1] == 0xbb:
		if b, _ = in.Peek(3); len(b) == 3 && b[2] == 0xbf {
			in.Discard(3)
		}
	}
	return &newlineReader{r: in}
}

// errReader is a reader that always fails. It is used for a file that is not text.
type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }

// rejectBinary returns an error if prefix starts with the signature of a known binary format.
func rejectBinary(prefix []byte) error {
	for _, format := range []struct{ magic, reason string }{
		{"PK\x03\x04", "the file is a workbook or ZIP archive; if it is a spreadsheet, save the sheet as \"CSV UTF-8\""},
		{"\xd0\xcf\x11\xe0", "the file is a legacy Excel workbook; save the sheet as \"CSV UTF-8\""},
		{"\x1f\x8b\x08", "the file is compressed; decompress it first: zcat FILE | bsmtpd … -"},
		{"\x28\xb5\x2f\xfd", "the file is compressed; decompress it first: zstdcat FILE | bsmtpd … -"},
		{"\xfd7zX", "the file is compressed; decompress it first: xzcat FILE | bsmtpd … -"},
		{"%PDF", "the file is a PDF; save the table as \"CSV UTF-8\""},
	} {
		if bytes.HasPrefix(prefix, []byte(format.magic)) {
			return errors.New(format.reason)
		}
	}
	return nil
}

// Decode is like NewDecoder for a small file that is already in memory, such as a list or a secret.
func Decode(data []byte) ([]byte, error) {
	text, err := io.ReadAll(NewDecoder(bytes.NewReader(data)))
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = errors.New("the file contains truncated UTF-16; save it as UTF-8")
	}
	return bytes.TrimSuffix(text, []byte{dosEOF}), err
}

// ToUTF8 converts user input to UTF-8 without a byte order mark. Input that is not valid UTF-8 is decoded as
// Windows-1252.
func ToUTF8(s string) string {
	s = strings.TrimPrefix(s, string(bom))
	if !utf8.ValidString(s) {
		s, _ = charmap.Windows1252.NewDecoder().String(s) // never fails
	}
	return s
}

// isDoubleEncoded reports whether s is UTF-8 that was misread as Windows-1252 and encoded again, as in KÃ¶ln.
func isDoubleEncoded(s string) bool {
	i := strings.IndexAny(s, "ÂÃ")
	if i < 0 {
		return false
	}
	original, err := charmap.Windows1252.NewEncoder().String(s)
	return err == nil && utf8.ValidString(original)
}

const bom = '\ufeff'

// utf16Reader converts UTF-16 to UTF-8.
type utf16Reader struct {
	r             *bufio.Reader
	order         binary.ByteOrder
	pending       []byte // decoded bytes not yet returned
	highSurrogate rune   // first half of a surrogate pair; 0 if there is none
}

func (u *utf16Reader) Read(p []byte) (int, error) {
	for len(u.pending) == 0 {
		// Return what has been decoded rather than block for more input.
		for u.pending = u.pending[:0]; len(u.pending) == 0 || u.r.Buffered() >= 2 && len(u.pending) < 16<<10; {
			var unit [2]byte
			if _, err := io.ReadFull(u.r, unit[:]); err != nil {
				if len(u.pending) > 0 {
					break
				}
				return 0, err // a truncated final code unit yields io.ErrUnexpectedEOF
			}
			u.decodeUnit(rune(u.order.Uint16(unit[:])))
		}
	}
	n := copy(p, u.pending)
	u.pending = u.pending[n:]
	return n, nil
}

func (u *utf16Reader) decodeUnit(r rune) {
	switch {
	case u.highSurrogate != 0:
		r, u.highSurrogate = utf16.DecodeRune(u.highSurrogate, r), 0
	case r >= 0xd800 && r < 0xdc00:
		u.highSurrogate = r
		return
	case r == bom:
		return
	}
	u.pending = utf8.AppendRune(u.pending, r)
}

// newlineReader normalizes line endings to \n. It accepts \r\n, the \r of old Macintosh spreadsheets, and the
// \r\r\n written by some Windows scripts.
type newlineReader struct {
	r          io.Reader
	err        error
	buf        []byte // reused for reading from r
	pending    []byte // bytes read from r and not yet converted
	afterCR    bool   // the previous byte was \r, and its \n has been emitted
	furtherCRs int    // \r bytes after that one; each ends an empty line, unless \n follows
}

func (nr *newlineReader) Read(p []byte) (n int, err error) {
	for n < len(p) {
		if len(nr.pending) == 0 {
			if n > 0 || nr.err != nil {
				break
			}
			nr.buf = slices.Grow(nr.buf[:0], len(p))[:len(p)]
			read, err := nr.r.Read(nr.buf)
			nr.pending, nr.err = nr.buf[:read], err
			continue
		}
		switch c := nr.pending[0]; {
		case c == '\r' && nr.afterCR:
			nr.furtherCRs++
		case c == '\n' && nr.afterCR:
			nr.afterCR, nr.furtherCRs = false, 0
		case nr.furtherCRs > 0:
			p[n], n, nr.furtherCRs = '\n', n+1, nr.furtherCRs-1
			continue
		case c == '\r':
			p[n], n, nr.afterCR = '\n', n+1, true
		default:
			p[n], n, nr.afterCR = c, n+1, false
		}
		nr.pending = nr.pending[1:]
	}
	if n > 0 {
		return n, nil
	}
	return 0, nr.err
}
