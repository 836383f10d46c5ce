package output

import (
	"io"
	"strings"

	"bsmtpd/internal/textfile"
)

// csvTable is a table for a spreadsheet: the same rows, numbers where people read "3h12m", and domains
// as DNS has them, for programs compare them.
type csvTable struct {
	w      *textfile.Writer
	header []string
	title  string // the title above the rows to come

	hasTitle, hasNotes bool     // there are columns for these
	pending            []string // the row before, which may get notes
	notes              []string
	err                error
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
		t.header = append(t.header, strings.ReplaceAll(strings.ToLower(strings.TrimLeft(c, ">~")), " ", "_"))
	}
	return t
}

// WithNotes says that rows may have notes: in a spreadsheet they need a column.
func (t *Table) WithNotes() *Table {
	if t.csv != nil {
		t.csv.hasNotes = true
	}
	return t
}

func (t *csvTable) addRow(cells []string) {
	if t.header != nil {
		if t.hasTitle = t.title != ""; t.hasTitle {
			t.header = append(t.header, "under")
		}
		if t.hasNotes {
			t.header = append(t.header, "notes")
		}
		t.write(t.header)
		t.header = nil
	}
	t.writePending()
	if t.pending = append(t.pending, cells...); t.hasTitle {
		t.pending = append(t.pending, t.title)
	}
}

func (t *csvTable) addNote(name, value string) { t.notes = append(t.notes, name+": "+Sanitize(value)) }

func (t *csvTable) writePending() {
	if t.pending == nil {
		return
	}
	if t.hasNotes {
		t.pending = append(t.pending, strings.Join(t.notes, "; "))
	}
	t.write(t.pending)
	t.pending, t.notes = nil, nil
}

func (t *csvTable) write(cells []string) {
	if err := t.w.Write(cells); err != nil && t.err == nil {
		t.err = err
	}
}

func (t *csvTable) finish() error {
	t.writePending()
	if err := t.w.Flush(); t.err == nil {
		t.err = err
	}
	return t.err
}
