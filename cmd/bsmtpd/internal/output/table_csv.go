package output

import (
	"io"
	"strings"

	"bsmtpd/internal/textfile"
)

// csvTable writes the rows of a Table or Sheet as CSV. Domains stay in their ASCII form so that programs can
// compare them, and callers supply plain numbers instead of values such as "3h12m".
type csvTable struct {
	w      *textfile.Writer
	header []string
	title  string // the title that applies to the following rows

	hasTitle, hasNotes bool     // the output has a column for titles or notes
	pending            []string // the last row, held back because notes may follow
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

// WithNotes declares that rows may have notes, which need their own column in CSV output. It returns t.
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
