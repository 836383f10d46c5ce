package output

import (
	"bytes"
	"io"
	"strings"
	"unicode/utf8"

	"bsmtpd/mail/idn"
)

// TableLookahead rows decide the widths of the columns; later rows stream, so
// that a table of a million rows needs no memory. A cell that is wider than its
// column pushes the rest of its row aside.
const TableLookahead = 500

// Table writes aligned columns for people.
type Table struct {
	w           io.Writer
	Width       int    // width of the screen; 0: there is none, and each row is one line
	wrapIndent  int    // where the texts of the last column begin, if they are folded
	maxWidths   []int  // characters that a cell of a column may have; 0: any
	truncated   bool   // a cell was cut
	alignRight  []bool // one for each column
	narrowGap   []bool // one space before it is enough
	canTruncate []bool // its cells may be cut
	widths      []int
	rows        [][]string // not written yet
	buf         []byte     // of one row, used again
	widthsFixed bool
	rowCount    int
	Err         error

	csv *csvTable // instead of columns for people
}

// NewTable begins a table. A column whose name begins with ">" is for numbers and
// aligned to the right, and with ">>" near to the column before it; one with "~" is for addresses
// and the like, of which the middle may be left out on a narrow screen. The
// header is written before the first row only.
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

// Row adds a row. Cells are made harmless: they carry words of strangers.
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
		t.writeRows()
	}
}

// Note adds a line of its own below the last row; nothing where value is empty.
func (t *Table) Note(name, value string) {
	switch {
	case value == "":
	case t.csv != nil:
		t.csv.addNote(name, value)
	default:
		t.Title("    " + name + ": " + value)
	}
}

// Title adds a line of its own that has no part in the columns.
func (t *Table) Title(text string) {
	if t.csv != nil {
		t.csv.title = Sanitize(text)
		return
	}
	t.rows = append(t.rows, []string{idn.Display(Sanitize(text))})
}

// Flush writes what is left; a table without rows writes nothing at all.
func (t *Table) Flush() error {
	if t.csv != nil {
		return t.csv.finish()
	}
	if t.rowCount > 0 {
		t.writeRows()
	}
	if t.truncated && t.Err == nil {
		_, t.Err = io.WriteString(t.w, "(… marks truncated text; use a wider terminal or -o json)\n")
	}
	return t.Err
}

func (t *Table) writeRows() {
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

// gap stands before a column.
func (t *Table) gap(column int) string {
	switch {
	case column == 0:
		return ""
	case t.narrowGap[column]:
		return " "
	}
	return "  "
}

// appendRow appends a row as a line of text, or as several where the last column is folded.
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
