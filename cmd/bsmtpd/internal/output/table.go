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
	w      io.Writer
	Width  int    // width of the screen; 0: there is none, and each row is one line
	left   int    // where the texts of the last column begin, if they are folded
	most   []int  // characters that a cell of a column may have; 0: any
	short  bool   // a cell was cut
	right  []bool // one for each column
	near   []bool // one space before it is enough
	long   []bool // its cells may be cut
	widths []int
	rows   [][]string // not written yet
	line   []byte     // of one row, used again
	fixed  bool
	count  int
	Err    error

	csv *csvTable // instead of columns for people
}

// NewTable begins a table. A column whose name begins with ">" is for numbers and
// aligned to the right, and with ">>" near to the column before it; one with "~" is for addresses
// and the like, of which the middle may be left out on a narrow screen. The
// header is written before the first row only.
func NewTable(w io.Writer, columns ...string) *Table {
	t := &Table{w: w, right: make([]bool, len(columns)), near: make([]bool, len(columns)), long: make([]bool, len(columns)), widths: make([]int, len(columns))}
	head := make([]string, len(columns))
	for i, c := range columns {
		head[i], t.right[i] = strings.CutPrefix(c, ">")
		head[i], t.near[i] = strings.CutPrefix(head[i], ">")
		head[i], t.long[i] = strings.CutPrefix(head[i], "~")
	}
	t.rows = append(t.rows, head)
	return t
}

// Row adds a row. Cells are made harmless: they carry words of strangers.
func (t *Table) Row(cells ...string) {
	t.count++
	for i := range cells {
		if cells[i] = Sanitize(cells[i]); t.csv == nil {
			cells[i] = idn.Display(cells[i])
		}
	}
	if t.csv != nil {
		t.csv.row(cells)
		return
	}
	t.rows = append(t.rows, cells)
	if t.fixed || len(t.rows) > TableLookahead {
		t.write()
	}
}

// Note adds a line of its own below the last row; nothing where value is empty.
func (t *Table) Note(name, value string) {
	switch {
	case value == "":
	case t.csv != nil:
		t.csv.note(name, value)
	default:
		t.Title("    " + name + ": " + value)
	}
}

// Title adds a line of its own that has no part in the columns.
func (t *Table) Title(text string) {
	if t.csv != nil {
		t.csv.under = Sanitize(text)
		return
	}
	t.rows = append(t.rows, []string{idn.Display(Sanitize(text))})
}

// End writes what is left; a table without rows writes nothing at all.
func (t *Table) End() error {
	if t.csv != nil {
		return t.csv.end()
	}
	if t.count > 0 {
		t.write()
	}
	if t.short && t.Err == nil {
		_, t.Err = io.WriteString(t.w, "(… marks truncated text; use a wider terminal or -o json)\n")
	}
	return t.Err
}

func (t *Table) write() {
	if !t.fixed {
		for _, r := range t.rows {
			if len(r) < len(t.widths) {
				continue // a title
			}
			for i, c := range r {
				t.widths[i] = max(t.widths[i], utf8.RuneCountInString(c))
			}
		}
		t.fixed = true
		t.fit()
	}
	for _, r := range t.rows {
		t.line = t.format(t.line[:0], r)
		if _, err := t.w.Write(t.line); err != nil && t.Err == nil {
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
	case t.near[column]:
		return " "
	}
	return "  "
}

// format appends a row as a line of text, or as several where the last column is folded.
func (t *Table) format(b []byte, row []string) []byte {
	if len(row) < len(t.widths) { // a title
		return append(bytes.TrimRight(append(b, strings.Join(row, "")...), " "), '\n')
	}
	last := len(row) - 1
	if t.left == 0 || row[last] == "" {
		return append(bytes.TrimRight(t.cells(b, row), " "), '\n')
	}
	begin := len(b)
	b = bytes.TrimRight(t.cells(b, row[:last]), " ")
	texts := Wrap(row[last], t.Width-t.left)
	if used := utf8.RuneCount(b[begin:]); used < t.left && t.left > len("    ") {
		b = append(spaces(b, t.left-used), texts[0]...)
		texts = texts[1:]
	}
	for _, text := range texts {
		b = append(spaces(append(b, '\n'), t.left), text...)
	}
	return append(b, '\n')
}

func (t *Table) cells(b []byte, row []string) []byte {
	for i, c := range row {
		c = t.cut(i, c)
		b = append(b, t.gap(i)...)
		pad := max(0, t.widths[i]-utf8.RuneCountInString(c))
		if t.right[i] {
			b = append(spaces(b, pad), c...)
		} else {
			b = spaces(append(b, c...), pad)
		}
	}
	return b
}

func spaces(b []byte, n int) []byte {
	for range n {
		b = append(b, ' ')
	}
	return b
}
