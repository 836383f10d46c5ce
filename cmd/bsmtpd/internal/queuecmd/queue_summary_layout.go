package queuecmd

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail/idn"
)

// Widths in a summary, in characters. Those of columns include the gaps between them.
const (
	summaryWidth  = 120 // unless standard output is a terminal
	countsWidth   = len("  MESSAGES  1023.9MiB  365d23h")
	agesWidth     = len("  <10m  <1h  <6h  <1d  <3d  3d+")
	quotaWidth    = len("  QUOTA  ")
	minStateWidth = len("next in 1h01m")
	minNameWidth  = 18 // with less room for names, the age columns are omitted
)

// summaryTable prints summary rows as CSV, or as text that fits the terminal. A name that is too long for its column
// gets a line of its own, so that it can be copied. A long state continues below its row.
type summaryTable struct {
	*output.Table
	csv       bool
	hasState  bool // the table has the columns QUOTA and STATE
	hasAges   bool
	width     int
	room      int // for the name and the state together
	maxName   int
	nameWidth int // of the longest name so far, up to maxName
}

// newSummaryTable returns a table whose first column is named first. rows are the rows that will be added first.
func newSummaryTable(a *cli.App, first string, hasState bool, rows []*summaryRow) *summaryTable {
	t := &summaryTable{csv: a.CSV(), hasState: hasState, width: cmp.Or(a.TerminalWidth(), summaryWidth), nameWidth: len(first)}
	t.room = t.width - countsWidth
	reserved := 0
	if hasState {
		t.room -= quotaWidth
		reserved = minStateWidth
	}
	t.hasAges = t.csv || t.room-reserved-agesWidth >= minNameWidth
	if t.hasAges {
		t.room -= agesWidth
	}
	t.maxName = max(t.room-reserved, minNameWidth)
	for _, r := range rows[:min(len(rows), output.TableLookahead)] {
		t.fitName(r.name)
	}
	columns := slices.Concat([]string{first, ">MESSAGES"}, t.ageColumns(), []string{">BYTES", ">OLDEST"})
	if hasState {
		columns = append(columns, ">QUOTA", "STATE")
	}
	t.Table = a.Table(columns...)
	t.Table.Width = 0 // add does the fitting
	return t
}

// fitName reports whether a name fits its column, and widens the column if necessary.
func (t *summaryTable) fitName(name string) bool {
	width := utf8.RuneCountInString(idn.Display(name))
	if width > t.maxName {
		return false
	}
	t.nameWidth = max(t.nameWidth, width)
	return true
}

func (t *summaryTable) ageColumns() (columns []string) {
	switch {
	case t.csv:
		for _, minutes := range wire.Ages {
			columns = append(columns, strconv.Itoa(minutes))
		}
		return append(columns, columns[len(columns)-1]+"+")
	case t.hasAges: // wire.RoundAges, padded to the width of shortCount
		return []string{"><10m", ">> <1h", ">> <6h", ">> <1d", ">> <3d", ">> 3d+"}
	}
	return nil
}

func (t *summaryTable) appendAges(cells []string, r *summaryRow) []string {
	switch {
	case t.csv:
		for _, n := range r.ages {
			cells = append(cells, strconv.FormatInt(n, 10))
		}
	case !t.hasAges:
	case r.messages > 0 && r.roundAges == wire.RoundBuckets{}: // not counted
		cells = append(cells, slices.Repeat([]string{"-"}, len(r.roundAges))...)
	default:
		for _, n := range r.roundAges {
			cells = append(cells, shortCount(n))
		}
	}
	return cells
}

// shortCount formats a count in at most four characters, rounding down.
func shortCount(n int64) string {
	switch {
	case n < 10_000:
		return strconv.FormatInt(n, 10)
	case n < 1_000_000:
		return fmt.Sprintf("%dk", n/1000)
	case n < 10_000_000:
		return fmt.Sprintf("%d.%dM", n/1_000_000, n/100_000%10)
	}
	return fmt.Sprintf("%dM", n/1_000_000)
}

func (t *summaryTable) add(r *summaryRow) {
	name := r.name
	if !t.csv && !t.fitName(name) {
		t.addLines("", idn.Display(name))
		name = ""
	}
	cells := t.appendAges([]string{name, strconv.FormatInt(r.messages, 10)}, r)
	cells = append(cells, r.size, r.age)
	if !t.hasState {
		t.Row(cells...)
		return
	}
	n := len(r.state)
	for !t.csv && n > 0 && utf8.RuneCountInString(joinState(r.state[:n])) > t.room-t.nameWidth {
		n--
	}
	t.Row(append(cells, r.quota, joinState(r.state[:n]))...)
	if n < len(r.state) {
		t.addLines("    ", joinState(r.state[n:]))
	}
}

// addLines adds text that spans the table, and wraps it. It also splits a word that is longer than a line.
func (t *summaryTable) addLines(indent, text string) {
	width := max(t.width-len(indent), minNameWidth)
	for _, line := range output.Wrap(text, width) {
		for part := range slices.Chunk([]rune(line), width) {
			t.Title(indent + string(part))
		}
	}
}

// joinState joins phrases of queueState.
func joinState(parts []string) string {
	if len(parts) > 1 && parts[0] == badState {
		return strings.Join(parts, ": ")
	}
	return strings.Join(parts, ", ")
}
