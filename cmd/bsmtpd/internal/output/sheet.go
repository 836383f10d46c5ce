package output

import (
	"fmt"
	"io"

	"bsmtpd/mail/idn"
)

// Sheet writes names and values of one thing below each other. What has no value
// is left out.
type Sheet struct {
	w      io.Writer
	screen int // where long texts are broken
	lines  []sheetLine
	width  int
	csv    *csvTable // instead, for a spreadsheet
}

type sheetLine struct {
	name, value string
	long        bool
}

// NewSheet returns a sheet that wraps long values to fit lines of width characters.
func NewSheet(w io.Writer, width int) *Sheet { return &Sheet{w: w, screen: width} }

// NewCSVSheet returns a sheet that writes CSV with the columns name and value.
func NewCSVSheet(w io.Writer) *Sheet { return &Sheet{csv: newCSV(w, []string{"NAME", "VALUE"})} }

func (s *Sheet) Line(name, value string) { s.add(name, value, false) }

// Label returns text, or csvName in CSV output, where scripts depend on the names.
func (s *Sheet) Label(text, csvName string) string {
	if s.csv != nil {
		return csvName
	}
	return text
}

// Wrapped adds a long text, on lines below each other.
func (s *Sheet) Wrapped(name, value string) { s.add(name, value, true) }

func (s *Sheet) add(name, value string, long bool) {
	if value == "" {
		return
	}
	if s.csv != nil {
		s.csv.row([]string{name, Sanitize(value)})
		return
	}
	s.lines = append(s.lines, sheetLine{name, idn.Display(Sanitize(value)), long})
	s.width = max(s.width, len(name))
}

func (s *Sheet) End() error {
	if s.csv != nil {
		return s.csv.end()
	}
	left := s.width + len(":  ")
	for _, l := range s.lines {
		texts := []string{l.value}
		if l.long {
			texts = Wrap(l.value, max(s.screen-left, MinTextWidth))
		}
		name := l.name + ":"
		for _, text := range texts {
			if _, err := fmt.Fprintf(s.w, "%-*s%s\n", left, name, text); err != nil {
				return err
			}
			name = ""
		}
	}
	return nil
}
