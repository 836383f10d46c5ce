package output

import (
	"fmt"
	"io"
	"strings"
	"time"
)

// Meter displays progress on one terminal line. It prints nothing if its writer is not a terminal.
type Meter struct {
	w        io.Writer // nil if the output is not a terminal
	label    string
	start    time.Time
	lastDraw time.Time
	width    int // width of the text currently on the line
}

const (
	MeterInterval = 100 * time.Millisecond
	barWidth      = 30
)

// NewMeter returns a progress meter that draws only if w is a terminal. label is the text after "1200 of 5000".
func NewMeter(w io.Writer, label string) *Meter {
	m := &Meter{label: label, start: time.Now()}
	if IsTerminal(w) {
		m.w = w
	}
	return m
}

// Show updates the progress line. A total of 0 means that the total is unknown.
func (m *Meter) Show(done, total int64) {
	text := fmt.Sprintf("%d %s", done, m.label)
	if total > 0 {
		text = fmt.Sprintf("%s %d of %d %s", progressBar(done, total), done, total, m.label)
	}
	m.draw(done, text)
}

// ShowFraction is like Show, but draws the bar from part and whole, which may have a different unit than done.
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

// Stop erases the progress line.
func (m *Meter) Stop() {
	if m.w != nil && m.width > 0 {
		fmt.Fprintf(m.w, "\r%*s\r", m.width, "")
		m.width = 0
	}
}
