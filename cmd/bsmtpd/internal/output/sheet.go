package output

import (
	"fmt"
	"io"

	"bsmtpd/mail/idn"
)

// Sheet writes the properties of one object as aligned "name: value" lines. Empty values are omitted.
type Sheet struct {
	w         io.Writer
	maxWidth  int // column at which long values are wrapped
	lines     []sheetLine
	nameWidth int
	csv       *csvTable // set for CSV output
}

// sheetLine is one buffered line of a Sheet.
type sheetLine struct {
	name, value string
	wrap        bool
}

// NewSheet returns a sheet that wraps long values to fit lines of width characters.
func NewSheet(w io.Writer, width int) *Sheet { return &Sheet{w: w, maxWidth: width} }

// NewCSVSheet returns a sheet that writes CSV with the columns name and value.
func NewCSVSheet(w io.Writer) *Sheet { return &Sheet{csv: newCSV(w, []string{"NAME", "VALUE"})} }

// Line adds a name and its value, which is sanitized but not wrapped.
func (s *Sheet) Line(name, value string) { s.add(name, value, false) }

// Label returns text, or csvName in CSV output, where scripts depend on the names.
func (s *Sheet) Label(text, csvName string) string {
	if s.csv != nil {
		return csvName
	}
	return text
}

// WrappedLine is like Line, but wraps a long value.
func (s *Sheet) WrappedLine(name, value string) { s.add(name, value, true) }

func (s *Sheet) add(name, value string, wrap bool) {
	if value == "" {
		return
	}
	if s.csv != nil {
		s.csv.addRow([]string{name, Sanitize(value)})
		return
	}
	s.lines = append(s.lines, sheetLine{name, idn.Display(Sanitize(value)), wrap})
	s.nameWidth = max(s.nameWidth, len(name))
}

// Flush writes the sheet. Call it once, after the last line is added.
func (s *Sheet) Flush() error {
	if s.csv != nil {
		return s.csv.finish()
	}
	indent := s.nameWidth + len(":  ")
	for _, l := range s.lines {
		lines := []string{l.value}
		if l.wrap {
			lines = Wrap(l.value, max(s.maxWidth-indent, MinTextWidth))
		}
		name := l.name + ":"
		for _, text := range lines {
			if _, err := fmt.Fprintf(s.w, "%-*s%s\n", indent, name, text); err != nil {
				return err
			}
			name = ""
		}
	}
	return nil
}
