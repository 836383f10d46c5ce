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

// Printf writes to standard output, like fmt.Printf. Finish reports write errors.
func (a *App) Printf(format string, args ...any) { fmt.Fprintf(a.Out, format, args...) }

// Println writes to standard output, like fmt.Println. Finish reports write errors.
func (a *App) Println(args ...any) { fmt.Fprintln(a.Out, args...) }

// NoMatch prints a message to standard error and returns ErrNoMatch, which scripts detect by the exit code.
func (a *App) NoMatch(format string, args ...any) error {
	a.Note(format, args...)
	return ErrNoMatch
}

// Note flushes standard output and prints a message to standard error. Use it for anything that is not the
// command's result.
func (a *App) Note(format string, args ...any) {
	a.Out.Flush()
	fmt.Fprintln(a.Err, idn.Display(fmt.Sprintf(format, args...)))
}

// Warn prints warnings about a change that has succeeded to standard error. It skips empty ones.
func (a *App) Warn(warnings ...string) {
	for _, text := range warnings {
		if text != "" {
			a.Note("warning: %s", output.Sanitize(text))
		}
	}
}

// JSON reports whether -o json is selected.
func (a *App) JSON() bool { return a.Output == "json" }

// CSV reports whether -o csv is selected.
func (a *App) CSV() bool { return a.Output == "csv" }

// PrintJSON writes one JSON line.
func (a *App) PrintJSON(v any) error {
	e := json.NewEncoder(a.Out)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}

// PrintResult prints the result of a change as a formatted message, or prints v with -o json.
func (a *App) PrintResult(v any, format string, args ...any) error {
	if a.JSON() {
		return a.PrintJSON(v)
	}
	_, err := fmt.Fprintln(a.Out, idn.Display(fmt.Sprintf(format, args...)))
	return err
}

// TerminalWidth returns the width of the terminal in columns, or 0 if standard output is not a terminal.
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

// TextWidth returns the column at which long text is wrapped.
func (a *App) TextWidth() int {
	if w := a.TerminalWidth(); w > output.MinTextWidth {
		return min(w, output.TextWidth)
	}
	return output.TextWidth
}

// Table returns a table that fits the terminal, or a CSV table with -o csv.
func (a *App) Table(columns ...string) *output.Table {
	if a.CSV() {
		return output.NewCSVTable(a.Out, columns...)
	}
	t := output.NewTable(a.Out, columns...)
	t.Width = a.TerminalWidth()
	return t
}

// Sheet returns a writer for the name and value pairs of one object, in the selected output format.
func (a *App) Sheet() *output.Sheet {
	if a.CSV() {
		return output.NewCSVSheet(a.Out)
	}
	return output.NewSheet(a.Out, a.TextWidth())
}

// Meter returns a progress meter on standard error. label follows the counts, as in "1200 of 5000 messages".
func (a *App) Meter(label string) *output.Meter {
	return output.NewMeter(a.Err, label)
}

// SafeOut returns standard output for untrusted data. On a terminal, it filters control characters so that the data
// cannot inject escape sequences.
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

// Size formats a size for a table cell. CSV output has the number of bytes.
func (a *App) Size(bytes int64) string {
	if a.CSV() {
		return strconv.FormatInt(bytes, 10)
	}
	return output.Size(bytes)
}

// Age formats the time since t for a table cell. CSV output has the number of seconds.
func (a *App) Age(now, t time.Time) string {
	if a.CSV() && !t.IsZero() {
		return strconv.FormatInt(int64(max(0, now.Sub(t))/time.Second), 10)
	}
	return output.Age(now, t)
}

// Until formats the time remaining until t for a table cell. CSV output has the timestamp.
func (a *App) Until(now, t time.Time) string {
	if a.CSV() {
		return output.Timestamp(t)
	}
	return output.TimeLeft(now, t)
}

// Ago formats the time since t, followed by "ago", for a table cell. CSV output has the timestamp.
func (a *App) Ago(now, t time.Time) string {
	if a.CSV() {
		return output.Timestamp(t)
	}
	return output.Age(now, t) + " ago"
}

// Recipients formats an abbreviated list of addresses for a table cell. CSV output has all of them, so that each
// can be searched for.
func (a *App) Recipients(addresses []string) string {
	if a.CSV() {
		return strings.Join(addresses, " ")
	}
	return output.AbbreviateList(addresses)
}

// OptionalSize is like Size, but returns "" for 0, as for an attempt that was rejected before DATA.
func (a *App) OptionalSize(bytes int64) string {
	if bytes == 0 {
		return ""
	}
	return a.Size(bytes)
}
