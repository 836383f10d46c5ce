// Package textfile reads tables, lists and mail from text files, tolerating the encodings and formats in which
// users' programs save them. [Reader] and [Writer] handle CSV tables, [Lines] reads lists, and [NewMessageDecoder]
// reads saved messages.
package textfile

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// NewDecoder returns a reader that converts r to UTF-8 without a byte order mark and with \n line endings. The input
// is UTF-8, or UTF-16 with a byte order mark. Invalid UTF-8 passes unchanged, so that the caller can report its line.
func NewDecoder(r io.Reader) io.Reader {
	in := bufio.NewReaderSize(r, 32<<10)
	prefix, _ := in.Peek(4) // a read error recurs
	if err := rejectBinary(prefix); err != nil {
		return errReader{err}
	}
	return &newlineReader{r: transform.NewReader(in, unicode.BOMOverride(transform.Nop))}
}

// errReader is a reader that always fails. It is used for a file that is not text.
type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }

// rejectBinary returns an error that names the format if prefix is the start of a file that NewDecoder cannot read.
func rejectBinary(prefix []byte) error {
	for _, format := range []struct{ magic, reason string }{
		{"PK\x03\x04", "the file is a workbook or ZIP archive; if it is a spreadsheet, save the sheet as \"CSV UTF-8\""},
		{"\xd0\xcf\x11\xe0", "the file is a legacy Excel workbook; save the sheet as \"CSV UTF-8\""},
		{"\x1f\x8b\x08", "the file is compressed; decompress it first: zcat FILE | bsmtpd … -"},
		{"\x28\xb5\x2f\xfd", "the file is compressed; decompress it first: zstdcat FILE | bsmtpd … -"},
		{"\xfd7zX", "the file is compressed; decompress it first: xzcat FILE | bsmtpd … -"},
		{"\xff\xfe\x00\x00", "the file is UTF-32; save it as UTF-8"},
		{"%PDF", "the file is a PDF; save the table as \"CSV UTF-8\""},
	} {
		if bytes.HasPrefix(prefix, []byte(format.magic)) {
			return errors.New(format.reason)
		}
	}
	if bytes.IndexByte(prefix[:min(len(prefix), 2)], 0) >= 0 {
		return errors.New("the file is binary, UTF-32, or UTF-16 without a byte order mark; save it as UTF-8")
	}
	return nil
}

// Decode is like NewDecoder for a small file that is already in memory, such as a list or a secret.
func Decode(data []byte) ([]byte, error) {
	text, err := io.ReadAll(NewDecoder(bytes.NewReader(data)))
	return bytes.TrimSuffix(text, []byte{dosEOF}), err
}

// ToUTF8 converts user input to UTF-8 without a byte order mark. Input that is not valid UTF-8 is decoded as
// Windows-1252.
func ToUTF8(s string) string {
	s = strings.TrimPrefix(s, "\ufeff")
	if !utf8.ValidString(s) {
		s, _ = charmap.Windows1252.NewDecoder().String(s) // never fails
	}
	return s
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
