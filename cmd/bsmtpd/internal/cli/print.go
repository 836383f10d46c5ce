package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail/idn"
)

// NoMatch tells a person that nothing matched; programs see the exit code.
func (a *App) NoMatch(format string, args ...any) error {
	a.Note(format, args...)
	return ErrNoMatch
}

// Note tells something that is not the result.
func (a *App) Note(format string, args ...any) {
	a.Out.Flush()
	fmt.Fprintln(a.Err, idn.Display(fmt.Sprintf(format, args...)))
}

func (a *App) JSON() bool { return a.Output == "json" }

func (a *App) CSV() bool { return a.Output == "csv" }

// PrintJSON writes one JSON line.
func (a *App) PrintJSON(v any) error {
	e := json.NewEncoder(a.Out)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}

// PrintResult writes the result of a change for people; with -o json it writes v.
func (a *App) PrintResult(v any, format string, args ...any) error {
	if a.JSON() {
		return a.PrintJSON(v)
	}
	_, err := fmt.Fprintln(a.Out, idn.Display(fmt.Sprintf(format, args...)))
	return err
}

// TerminalWidth is that of a person's screen in characters; 0: the output is for a file or program.
func (a *App) TerminalWidth() int {
	f, ok := a.RawOut.(*os.File)
	if !ok {
		return 0
	}
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return 0
	}
	return int(size.Col)
}

// TextWidth is where long texts are broken.
func (a *App) TextWidth() int {
	if w := a.TerminalWidth(); w > output.MinTextWidth {
		return min(w, output.TextWidth)
	}
	return output.TextWidth
}

// Table begins a table that fits the screen.
func (a *App) Table(columns ...string) *output.Table {
	if a.CSV() {
		return output.NewCSVTable(a.Out, columns...)
	}
	t := output.NewTable(a.Out, columns...)
	t.Width = a.TerminalWidth()
	return t
}

func (a *App) Sheet() *output.Sheet {
	if a.CSV() {
		return output.NewCSVSheet(a.Out)
	}
	return output.NewSheet(a.Out, a.TextWidth())
}

// Meter begins one; what ends the sentence "1200 of 5000 ...".
func (a *App) Meter(label string) *output.Meter {
	return output.NewMeter(a.Err, label)
}

// SafeOut is standard output; on a person's screen a stranger's bytes cannot do
// more there than be read.
func (a *App) SafeOut() io.Writer {
	if output.IsTerminal(a.RawOut) {
		return output.SafeWriter{W: a.Out}
	}
	return a.Out
}

// Label returns text, or csvName in CSV output, where scripts depend on headings and fixed values.
func (a *App) Label(text, csvName string) string {
	if a.CSV() {
		return csvName
	}
	return text
}

// Size is for a table's cell: in a spreadsheet it is a number of bytes.
func (a *App) Size(bytes int64) string {
	if a.CSV() {
		return strconv.FormatInt(bytes, 10)
	}
	return output.Size(bytes)
}

// Age is for a table's cell: in a spreadsheet it is a number of seconds.
func (a *App) Age(now, t time.Time) string {
	if a.CSV() && !t.IsZero() {
		return strconv.FormatInt(int64(max(0, now.Sub(t))/time.Second), 10)
	}
	return output.Age(now, t)
}

// Until is for a table's cell: in a spreadsheet it is a moment.
func (a *App) Until(now, t time.Time) string {
	if a.CSV() {
		return output.Timestamp(t)
	}
	return output.TimeLeft(now, t)
}

// Ago is likewise how long ago something was.
func (a *App) Ago(now, t time.Time) string {
	if a.CSV() {
		return output.Timestamp(t)
	}
	return output.Age(now, t) + " ago"
}

// Recipients are all of them in a spreadsheet, where somebody looks for each.
func (a *App) Recipients(addresses []string) string {
	if a.CSV() {
		return strings.Join(addresses, " ")
	}
	return output.AbbreviateList(addresses)
}

// OptionalSize is empty where an attempt was refused before its message came.
func (a *App) OptionalSize(bytes int64) string {
	if bytes == 0 {
		return ""
	}
	return a.Size(bytes)
}
