package main

import (
	"io"
	"strconv"
	"strings"
	"time"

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

func newCSV(w io.Writer, columns []string) *csvTable {
	t := &csvTable{w: textfile.NewWriter(w)}
	for _, c := range columns {
		t.head = append(t.head, strings.ReplaceAll(strings.ToLower(strings.TrimLeft(c, ">~")), " ", "_"))
	}
	return t
}

// withNotes says that rows may have notes: in a spreadsheet they need a column.
func (t *table) withNotes() *table {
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

func (t *csvTable) note(name, value string) { t.notes = append(t.notes, name+": "+harmless(value)) }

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

func (a *app) csv() bool { return a.output == "csv" }

// label returns text, or csvName in CSV output, where scripts depend on headings and fixed values.
func (a *app) label(text, csvName string) string {
	if a.csv() {
		return csvName
	}
	return text
}

// size is for a table's cell: in a spreadsheet it is a number of bytes.
func (a *app) size(bytes int64) string {
	if a.csv() {
		return strconv.FormatInt(bytes, 10)
	}
	return size(bytes)
}

// age is for a table's cell: in a spreadsheet it is a number of seconds.
func (a *app) age(now, t time.Time) string {
	if a.csv() && !t.IsZero() {
		return strconv.FormatInt(int64(max(0, now.Sub(t))/time.Second), 10)
	}
	return age(now, t)
}

// when is for a table's cell: in a spreadsheet it is a moment.
func (a *app) when(now, t time.Time) string {
	if a.csv() {
		return moment(t)
	}
	return in(now, t)
}

// ago is likewise how long ago something was.
func (a *app) ago(now, t time.Time) string {
	if a.csv() {
		return moment(t)
	}
	return age(now, t) + " ago"
}
