package main

import (
	"fmt"
	"io"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail/idn"
)

// sheet writes names and values of one thing below each other. What has no value
// is left out.
type sheet struct {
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

func (a *app) sheet() *sheet {
	s := &sheet{w: a.out, screen: a.textWidth()}
	if a.csv() {
		s.csv = newCSV(a.out, []string{"NAME", "VALUE"})
	}
	return s
}

func (s *sheet) line(name, value string) { s.add(name, value, false) }

// label returns text, or csvName in CSV output, where scripts depend on the names.
func (s *sheet) label(text, csvName string) string {
	if s.csv != nil {
		return csvName
	}
	return text
}

// folded adds a long text, on lines below each other.
func (s *sheet) folded(name, value string) { s.add(name, value, true) }

func (s *sheet) add(name, value string, long bool) {
	if value == "" {
		return
	}
	if s.csv != nil {
		s.csv.row([]string{name, harmless(value)})
		return
	}
	s.lines = append(s.lines, sheetLine{name, idn.Show(harmless(value)), long})
	s.width = max(s.width, len(name))
}

func (s *sheet) end() error {
	if s.csv != nil {
		return s.csv.end()
	}
	left := s.width + len(":  ")
	for _, l := range s.lines {
		texts := []string{l.value}
		if l.long {
			texts = fold(l.value, max(s.screen-left, leastText))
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

// since is a moment and how long ago it was.
func since(now, t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return fmt.Sprintf("%s (%s ago)", moment(t), span(now.Sub(t)))
}

// until is a moment to come and how far off it is.
func until(now, t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return fmt.Sprintf("%s (%s)", moment(t), in(now, t))
}

func holdText(now time.Time, h *wire.Hold) string {
	if h == nil {
		return ""
	}
	text := "by " + h.By + " at " + moment(h.At)
	if h.Reason != "" {
		text += ": " + h.Reason
	}
	if !h.Until.IsZero() {
		text += ", until " + until(now, h.Until)
	}
	return text
}

func bracket(s string) string {
	if s == "" {
		return ""
	}
	return "(" + s + ")"
}

func nonzero(n int64) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprint(n)
}
