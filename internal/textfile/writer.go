package textfile

import (
	"encoding/csv"
	"io"
	"strings"
	"unicode/utf8"
)

// formulaPrefixes are the initial characters that make a spreadsheet evaluate a cell as a formula. Some
// spreadsheets skip a leading tab or line ending first. This matters because customers control some of the text
// that operators export.
const formulaPrefixes = "=+-@\t\r\n＝＋－＠"

// Writer writes CSV that is safe to open in a spreadsheet. It prefixes an apostrophe to any cell that could be
// taken for a formula, and Reader removes it.
type Writer struct{ csv *csv.Writer }

// NewWriter returns a Writer that writes to w. The caller must call Flush at the end.
func NewWriter(w io.Writer) *Writer { return &Writer{csv.NewWriter(w)} }

// Write writes one record.
func (w *Writer) Write(cells []string) error {
	out := make([]string, len(cells))
	for i, s := range cells {
		if out[i] = s; needsEscape(s) {
			out[i] = "'" + s
		}
	}
	return w.csv.Write(out)
}

// Flush writes any buffered data, and returns any error from this or an earlier write.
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

// needsEscape reports whether s, ignoring leading apostrophes, resembles a formula or would be rejected by
// checkCell.
func needsEscape(s string) bool {
	s = strings.TrimLeft(s, "'")
	first, _ := utf8.DecodeRuneInString(s)
	return s != "" && strings.ContainsRune(formulaPrefixes, first) || checkCell(s) != nil
}
