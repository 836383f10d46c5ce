package output

import (
	"bytes"
	"io"
	"strings"
	"unicode/utf8"

	"bsmtpd/mail/idn"
)

// TableLookahead is the number of rows that are buffered to determine the column widths. Later rows are streamed,
// so that even a million rows take little memory. A later cell that is wider than its column shifts the rest of its
// row.
const TableLookahead = 500

// Table writes rows as aligned text columns or as CSV.
type Table struct {
	w           io.Writer
	Width       int    // terminal width; if 0, rows are neither wrapped nor truncated
	wrapIndent  int    // indentation of the last column when it is wrapped; otherwise 0
	maxWidths   []int  // maximum characters per cell, by column; 0 means unlimited
	truncated   bool   // at least one cell was truncated
	alignRight  []bool // by column
	narrowGap   []bool // the column is preceded by one space instead of two
	canTruncate []bool // the column's cells may be truncated
	widths      []int
	rows        [][]string // not written yet
	buf         []byte     // reusable buffer for one row
	widthsFixed bool
	rowCount    int
	Err         error

	csv *csvTable // set for CSV output
}

// NewTable returns a table with the given columns. The header is written only if there is at least one row. A
// prefix on a column name controls its layout:
//
//	>   right-aligned, for numbers
//	>>  right-aligned and closer to the previous column
//	~   may be truncated in the middle on a narrow terminal, for addresses and similar names
func NewTable(w io.Writer, columns ...string) *Table {
	t := &Table{w: w, alignRight: make([]bool, len(columns)), narrowGap: make([]bool, len(columns)), canTruncate: make([]bool, len(columns)), widths: make([]int, len(columns))}
	header := make([]string, len(columns))
	for i, c := range columns {
		header[i], t.alignRight[i] = strings.CutPrefix(c, ">")
		header[i], t.narrowGap[i] = strings.CutPrefix(header[i], ">")
		header[i], t.canTruncate[i] = strings.CutPrefix(header[i], "~")
	}
	t.rows = append(t.rows, header)
	return t
}

// Row adds a row. It sanitizes the cells in place, because they may contain untrusted text.
func (t *Table) Row(cells ...string) {
	t.rowCount++
	for i := range cells {
		if cells[i] = Sanitize(cells[i]); t.csv == nil {
			cells[i] = idn.Display(cells[i])
		}
	}
	if t.csv != nil {
		t.csv.addRow(cells)
		return
	}
	t.rows = append(t.rows, cells)
	if t.widthsFixed || len(t.rows) > TableLookahead {
		t.WriteRows()
	}
}

// Note adds a "name: value" line below the last row, unless value is empty.
func (t *Table) Note(name, value string) {
	switch {
	case value == "":
	case t.csv != nil:
		t.csv.addNote(name, value)
	default:
		t.Title("    " + name + ": " + value)
	}
}

// Title adds a line that spans the table and does not affect the column widths.
func (t *Table) Title(text string) {
	if t.csv != nil {
		t.csv.title = Sanitize(text)
		return
	}
	t.rows = append(t.rows, []string{idn.Display(Sanitize(text))})
}

// Flush writes the buffered rows. A table without rows produces no output.
func (t *Table) Flush() error {
	if t.csv != nil {
		return t.csv.finish()
	}
	if t.rowCount > 0 {
		t.WriteRows()
	}
	if t.truncated && t.Err == nil {
		_, t.Err = io.WriteString(t.w, "(… marks truncated text; use a wider terminal or -o json)\n")
	}
	return t.Err
}

// WriteRows writes the buffered rows of a text table, which fixes its column widths. More rows may follow.
func (t *Table) WriteRows() {
	if !t.widthsFixed {
		for _, r := range t.rows {
			if len(r) < len(t.widths) {
				continue // a title
			}
			for i, c := range r {
				t.widths[i] = max(t.widths[i], utf8.RuneCountInString(c))
			}
		}
		t.widthsFixed = true
		t.fitToWidth()
	}
	for _, r := range t.rows {
		t.buf = t.appendRow(t.buf[:0], r)
		if _, err := t.w.Write(t.buf); err != nil && t.Err == nil {
			t.Err = err
		}
	}
	t.rows = t.rows[:0]
}

// gap returns the spaces that precede a column.
func (t *Table) gap(column int) string {
	switch {
	case column == 0:
		return ""
	case t.narrowGap[column]:
		return " "
	}
	return "  "
}

// appendRow appends a row to b as one line, or as several if the last column is wrapped.
func (t *Table) appendRow(b []byte, row []string) []byte {
	if len(row) < len(t.widths) { // a title
		return append(bytes.TrimRight(append(b, strings.Join(row, "")...), " "), '\n')
	}
	last := len(row) - 1
	if t.wrapIndent == 0 || row[last] == "" {
		return append(bytes.TrimRight(t.appendCells(b, row), " "), '\n')
	}
	start := len(b)
	b = bytes.TrimRight(t.appendCells(b, row[:last]), " ")
	lines := Wrap(row[last], t.Width-t.wrapIndent)
	if used := utf8.RuneCount(b[start:]); used < t.wrapIndent && t.wrapIndent > len("    ") {
		b = append(appendSpaces(b, t.wrapIndent-used), lines[0]...)
		lines = lines[1:]
	}
	for _, text := range lines {
		b = append(appendSpaces(append(b, '\n'), t.wrapIndent), text...)
	}
	return append(b, '\n')
}

func (t *Table) appendCells(b []byte, row []string) []byte {
	for i, c := range row {
		c = t.truncateCell(i, c)
		b = append(b, t.gap(i)...)
		pad := max(0, t.widths[i]-utf8.RuneCountInString(c))
		if t.alignRight[i] {
			b = append(appendSpaces(b, pad), c...)
		} else {
			b = appendSpaces(append(b, c...), pad)
		}
	}
	return b
}

func appendSpaces(b []byte, n int) []byte {
	for range n {
		b = append(b, ' ')
	}
	return b
}
