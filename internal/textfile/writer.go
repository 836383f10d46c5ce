package textfile

import (
	"encoding/csv"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"
)

// formulaPrefixes are the initial characters that make a spreadsheet evaluate a cell as a formula. Some
// spreadsheets skip a leading tab or line ending first. This matters because customers control some of the text
// that operators export.
const formulaPrefixes = "=+-@\t\r\n＝＋－＠"

// otherSeparators start a new cell in a spreadsheet that does not split at commas, even within a quoted field. The
// semicolon is the default in many locales, including Dutch.
const otherSeparators = ";\t\r\n"

// embeddedFormula matches a formula after one of otherSeparators. It includes any apostrophes before the formula, so
// that escaping can be reversed.
var embeddedFormula = regexp.MustCompile(`([` + otherSeparators + `][ "\pC]*)('*[-=+@＝＋－＠])`)

// escapedFormula matches the result of escaping an embeddedFormula.
var escapedFormula = regexp.MustCompile(`([` + otherSeparators + `][ "\pC]*)'('*[-=+@＝＋－＠])`)

// Writer writes CSV that is safe to open in a spreadsheet. It puts an apostrophe before any text that could be
// taken for a formula, and Reader removes it.
type Writer struct{ csv *csv.Writer }

// NewWriter returns a Writer that writes to w. The caller must call Flush at the end.
func NewWriter(w io.Writer) *Writer { return &Writer{csv.NewWriter(w)} }

// Write writes one record.
func (w *Writer) Write(cells []string) error {
	out := make([]string, len(cells))
	for i, s := range cells {
		out[i] = escapeCell(s)
	}
	return w.csv.Write(out)
}

// Flush writes any buffered data, and returns any error from this or an earlier write.
func (w *Writer) Flush() error {
	w.csv.Flush()
	return w.csv.Error()
}

func escapeCell(s string) string {
	if strings.ContainsAny(s, otherSeparators) {
		s = embeddedFormula.ReplaceAllString(s, "$1'$2")
	}
	if needsEscape(s) {
		return "'" + s
	}
	return s
}

// unescapeCell reverses escapeCell. It returns the error of checkCell, unless the cell is marked as intentional.
func unescapeCell(s string) (text string, err error) {
	if rest, quoted := strings.CutPrefix(s, "'"); quoted && needsEscape(rest) {
		s = rest
	} else {
		err = checkCell(s)
	}
	if strings.ContainsAny(s, otherSeparators) {
		s = escapedFormula.ReplaceAllString(s, "$1$2")
	}
	return s, err
}

// needsEscape reports whether s, ignoring leading apostrophes, resembles a formula or would be rejected by
// checkCell.
func needsEscape(s string) bool {
	s = strings.TrimLeft(s, "'")
	first, _ := utf8.DecodeRuneInString(s)
	return s != "" && strings.ContainsRune(formulaPrefixes, first) || checkCell(s) != nil
}
