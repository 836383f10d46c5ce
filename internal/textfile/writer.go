package textfile

import (
	"encoding/csv"
	"io"
	"strings"
	"unicode/utf8"
)

// A spreadsheet takes a text that begins with one of these for a formula, and computes it; some pass over
// a tab or a line end in front. Customers write some of the texts that operators export.
const formulaPrefixes = "=+-@\t\r\n＝＋－＠"

// Writer writes a table whose cells stay text: where one would be a formula there is a ' in front,
// which a Reader takes off.
type Writer struct{ csv *csv.Writer }

// NewWriter writes to w. Call Flush at the end.
func NewWriter(w io.Writer) *Writer { return &Writer{csv.NewWriter(w)} }

// Write adds a record.
func (w *Writer) Write(cells []string) error {
	out := make([]string, len(cells))
	for i, s := range cells {
		if out[i] = s; needsEscape(s) {
			out[i] = "'" + s
		}
	}
	return w.csv.Write(out)
}

// Flush hands over what was written, and says whether all of it could be.
func (w *Writer) Flush() error {
	w.csv.Flush()
	return w.csv.Error()
}

func unescapeCell(s string) string {
	if rest, quoted := strings.CutPrefix(s, "'"); quoted && needsEscape(rest) {
		return rest
	}
	return s
}

// needsEscape reports a formula, and what a Reader would ask about, also behind ' that were there before.
func needsEscape(s string) bool {
	s = strings.TrimLeft(s, "'")
	first, _ := utf8.DecodeRuneInString(s)
	return s != "" && strings.ContainsRune(formulaPrefixes, first) || checkCell(s) != nil
}
