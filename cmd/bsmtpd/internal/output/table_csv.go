package output

import (
	"io"
	"strings"

	"bsmtpd/internal/textfile"
)

// csvTable is a table for a spreadsheet: the same rows, numbers where people read "3h12m", and domains
// as DNS has them, for programs compare them.
type csvTable struct {
	w     *textfile.Writer
	head  []string
	under string // the title above the rows to come

	titled, noted bool     // there are columns for these
	last          []string // the row before, which may get notes
	notes         []string
	err           error
}

// NewCSVTable returns a table that writes CSV. It takes the same column names as NewTable.
func NewCSVTable(w io.Writer, columns ...string) *Table {
	t := NewTable(w, columns...)
	t.csv = newCSV(w, columns)
	return t
}

func newCSV(w io.Writer, columns []string) *csvTable {
	t := &csvTable{w: textfile.NewWriter(w)}
	for _, c := range columns {
		t.head = append(t.head, strings.ReplaceAll(strings.ToLower(strings.TrimLeft(c, ">~")), " ", "_"))
	}
	return t
}

// WithNotes says that rows may have notes: in a spreadsheet they need a column.
func (t *Table) WithNotes() *Table {
	if t.csv != nil {
		t.csv.noted = true
	}
	return t
}

func (t *csvTable) row(cells []string) {
	if t.head != nil {
		if t.titled = t.under != ""; t.titled {
			t.head = append(t.head, "under")
		}
		if t.noted {
			t.head = append(t.head, "notes")
		}
		t.write(t.head)
		t.head = nil
	}
	t.flush()
	if t.last = append(t.last, cells...); t.titled {
		t.last = append(t.last, t.under)
	}
}

func (t *csvTable) note(name, value string) { t.notes = append(t.notes, name+": "+Sanitize(value)) }

func (t *csvTable) flush() {
	if t.last == nil {
		return
	}
	if t.noted {
		t.last = append(t.last, strings.Join(t.notes, "; "))
	}
	t.write(t.last)
	t.last, t.notes = nil, nil
}

func (t *csvTable) write(cells []string) {
	if err := t.w.Write(cells); err != nil && t.err == nil {
		t.err = err
	}
}

func (t *csvTable) end() error {
	t.flush()
	if err := t.w.Flush(); t.err == nil {
		t.err = err
	}
	return t.err
}
