package output

import (
	"fmt"
	"io"
	"strings"
	"time"
)

// Meter shows on a person's screen how far something is. Where standard error is
// no screen it shows nothing.
type Meter struct {
	w        io.Writer // nil: nobody looks
	label    string
	start    time.Time
	lastDraw time.Time
	width    int // of what stands on the line now
}

const (
	MeterInterval = 100 * time.Millisecond
	barWidth      = 30
)

// NewMeter returns a progress meter that draws only if w is a terminal. what is the text after "1200 of 5000".
func NewMeter(w io.Writer, label string) *Meter {
	m := &Meter{label: label, start: time.Now()}
	if IsTerminal(w) {
		m.w = w
	}
	return m
}

// Show draws the line; total 0: it is not known.
func (m *Meter) Show(done, total int64) {
	text := fmt.Sprintf("%d %s", done, m.label)
	if total > 0 {
		text = fmt.Sprintf("%s %d of %d %s", progressBar(done, total), done, total, m.label)
	}
	m.draw(done, text)
}

// ShowFraction draws the line where how far it is, part of whole, is counted in another
// unit than what is done.
func (m *Meter) ShowFraction(done, part, whole int64) {
	text := fmt.Sprintf("%d %s", done, m.label)
	if whole > 0 {
		text = progressBar(part, whole) + " " + text
	}
	m.draw(done, text)
}

func progressBar(done, total int64) string {
	filled := int(min(done, total) * barWidth / total)
	return "[" + strings.Repeat("#", filled) + strings.Repeat(".", barWidth-filled) + "]"
}

func (m *Meter) draw(done int64, text string) {
	now := time.Now()
	if m.w == nil || now.Sub(m.lastDraw) < MeterInterval {
		return
	}
	m.lastDraw = now
	if s := now.Sub(m.start).Seconds(); s > 1 {
		text += fmt.Sprintf(", %.0f/s", float64(done)/s)
	}
	fmt.Fprintf(m.w, "\r%-*s", m.width, text)
	m.width = max(m.width, len(text))
}

// Stop wipes the line.
func (m *Meter) Stop() {
	if m.w != nil && m.width > 0 {
		fmt.Fprintf(m.w, "\r%*s\r", m.width, "")
		m.width = 0
	}
}
