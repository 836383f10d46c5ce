package output

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

func TestATableIsAlignedByItsWidestCells(t *testing.T) {
	var b bytes.Buffer
	tab := NewTable(&b, "NAME", ">SIZE", "WORDS")
	tab.Row("jansen", "1", "é")
	tab.Row("a", "20MiB", "two words")
	if err := tab.Flush(); err != nil {
		t.Fatal(err)
	}
	want := "NAME     SIZE  WORDS\njansen      1  é\na       20MiB  two words\n"
	if b.String() != want {
		t.Errorf("got\n%swant\n%s", &b, want)
	}
}

func TestNotesBetweenRowsDoNotDisturbTheColumns(t *testing.T) {
	var b bytes.Buffer
	tab := NewTable(&b, "NODE", "ROLE", "READY")
	tab.Row("n1", "voter", "no")
	tab.Note("because", "it is off")
	tab.Note("before", "")
	tab.Row("n2", "learner", "yes")
	tab.Note("because", "it is well")
	if err := tab.Flush(); err != nil {
		t.Fatal(err)
	}
	want := "NODE  ROLE     READY\nn1    voter    no\n    because: it is off\nn2    learner  yes\n    because: it is well\n"
	if b.String() != want {
		t.Errorf("got\n%swant\n%s", &b, want)
	}
}

// Columns must remain distinguishable on a narrow terminal.
func TestLastColumnWrapsToTerminalWidth(t *testing.T) {
	for width, want := range map[int]string{
		0:   "ID  FROM    WHY\n1   jansen  a server that nobody knows, and which comes again\n2   anna    é\n3   bert\n",
		200: "ID  FROM    WHY\n1   jansen  a server that nobody knows, and which comes again\n2   anna    é\n3   bert\n",
		50:  "ID  FROM    WHY\n1   jansen  a server that nobody knows, and which\n            comes again\n2   anna    é\n3   bert\n",
		40:  "ID  FROM\n    WHY\n1   jansen\n    a server that nobody knows, and\n    which comes again\n2   anna\n    é\n3   bert\n",
		20:  "ID  FROM    WHY\n1   jansen  a server that nobody knows, and which comes again\n2   anna    é\n3   bert\n",
	} {
		var b bytes.Buffer
		tab := NewTable(&b, "ID", "FROM", "WHY")
		tab.Width = width
		tab.Row("1", "jansen", "a server that nobody knows, and which comes again")
		tab.Row("2", "anna", "é")
		tab.Row("3", "bert", "")
		if err := tab.Flush(); err != nil || b.String() != want {
			t.Errorf("screen of %d: %v, got\n%swant\n%s", width, err, &b, want)
		}
	}
}

// On a narrow terminal, each row stays on one line, and a truncated address keeps both ends.
func TestLongAddressesAreTruncatedOnANarrowScreen(t *testing.T) {
	rows := [][]string{
		{"000000001O000", "newsletter-of-the-month@mailing.some-company.example", "info@jansen.example", "in 19m50s"},
		{"000000002S000", "anna@example.net", "b@c.example", "now"},
	}
	for width := 60; width < 130; width++ {
		var b bytes.Buffer
		tab := NewTable(&b, "ID", "~SENDER", "~RECIPIENT", ">NEXT")
		tab.Width = width
		for _, r := range rows {
			tab.Row(slices.Clone(r)...)
		}
		if err := tab.Flush(); err != nil {
			t.Fatal(err)
		}
		lines := strings.Split(strings.TrimSpace(b.String()), "\n")
		for _, line := range lines[:3] {
			if n := utf8.RuneCountInString(line); n > width {
				t.Errorf("%d characters on a screen of %d: %s", n, width, line)
			}
		}
		if !strings.Contains(lines[1], "newsl") || !strings.Contains(lines[1], "mple ") || !strings.Contains(lines[1], rows[0][0]) {
			t.Errorf("width %d: the row is truncated beyond recognition: %s", width, lines[1])
		}
		if cut := strings.Contains(b.String(), "…"); cut != (len(lines) == 4) {
			t.Errorf("width %d: the truncation note must appear exactly when a cell is truncated:\n%s", width, &b)
		}
	}
}

// In CSV output, untrusted text cannot become a spreadsheet formula, and titles and notes get their own columns.
func TestCSVTable(t *testing.T) {
	var b bytes.Buffer
	tab := NewTable(&b, ">NUMBER", "~THE SERVER'S WORDS")
	tab.csv = newCSV(&b, []string{">NUMBER", "~LAST SAID"})
	tab.WithNotes().Title("account jansen")
	tab.Row("1", "=1+1")
	tab.Note("because", "it is off")
	tab.Note("before", "")
	tab.Note("and", "late")
	tab.Title("account piet")
	tab.Row("2", "a, b")
	if err := tab.Flush(); err != nil {
		t.Fatal(err)
	}
	want := "number,last_said,under,notes\n1,'=1+1,account jansen,because: it is off; and: late\n2,\"a, b\",account piet,\n"
	if b.String() != want {
		t.Errorf("got\n%swant\n%s", &b, want)
	}
}

func TestATableWithoutRowsIsEmpty(t *testing.T) {
	var b bytes.Buffer
	if err := NewTable(&b, "NAME").Flush(); err != nil || b.Len() != 0 {
		t.Errorf("%v, %q", err, &b)
	}
}

func TestALongTableStreamsAndKeepsItsColumns(t *testing.T) {
	var b bytes.Buffer
	tab := NewTable(&b, "N", "NAME")
	for i := range 3 * TableLookahead {
		tab.Row(fmt.Sprint(i), "x")
		if len(tab.rows) > TableLookahead+1 {
			t.Fatalf("%d rows are held back", len(tab.rows))
		}
	}
	tab.Flush()
	lines := strings.Split(strings.TrimSpace(b.String()), "\n")
	if len(lines) != 3*TableLookahead+1 || lines[1] != "0    x" || lines[len(lines)-1] != "1499  x" {
		t.Errorf("%d lines, first %q, last %q", len(lines), lines[1], lines[len(lines)-1])
	}
}

func TestUntrustedTextCannotMoveTheCursor(t *testing.T) {
	for in, want := range map[string]string{
		"550 no\r\nsuch\tuser": "550 no  such user",
		"\x1b[2Jgone":          "?[2Jgone",
		"\u202eevil\u200b":     "?evil?",
		"\xff\xfe":             "??",
		"élise@exemple.fr":     "élise@exemple.fr",
	} {
		if got := Sanitize(in); got != want {
			t.Errorf("%q became %q, want %q", in, got, want)
		}
	}
	var b bytes.Buffer
	if n, err := (SafeWriter{&b}).Write([]byte("a\r\n\tb\x1b]0;x\a\n")); n != 12 || err != nil || b.String() != "a\n\tb?]0;x?\n" {
		t.Errorf("%d %v %q", n, err, &b)
	}
}

func TestTimesAreShownInTheirTwoLargestUnits(t *testing.T) {
	for d, want := range map[time.Duration]string{
		-time.Second: "0s", 0: "0s", 59 * time.Second: "59s", time.Minute: "1m00s", 61 * time.Second: "1m01s",
		3*time.Hour + 12*time.Minute + 59*time.Second: "3h12m", 50 * time.Hour: "2d02h",
	} {
		if got := Duration(d); got != want {
			t.Errorf("%v is %q, want %q", d, got, want)
		}
	}
	now := time.Now()
	if TimeLeft(now, time.Time{}) != "" || TimeLeft(now, now) != "now" || TimeLeft(now, now.Add(time.Hour)) != "in 1h00m" || Age(now, time.Time{}) != "" {
		t.Error("never, now and later are formatted incorrectly")
	}
}

func TestAMeterDrawsOnOneLineAndWipesIt(t *testing.T) {
	var b bytes.Buffer
	m := &Meter{w: &b, label: "held", start: time.Now().Add(time.Hour)}
	m.Show(5, 10)
	m.lastDraw = time.Time{}
	m.Show(7, 0)
	m.Stop()
	want := "\r[###############...............] 5 of 10 held" + "\r7 held" + strings.Repeat(" ", 39) + "\r" + strings.Repeat(" ", 45) + "\r"
	if b.String() != want {
		t.Errorf("got  %q\nwant %q", b.String(), want)
	}
	quiet := NewMeter(&b, "held")
	b.Reset()
	quiet.Show(1, 2)
	quiet.ShowFraction(1, 1, 2)
	quiet.Stop()
	if b.Len() != 0 {
		t.Errorf("a hidden meter wrote %q", &b)
	}
}

// Users copy commands from the terminal, so a command must not be split across lines.
func TestWrapKeepsCommandsOnOneLine(t *testing.T) {
	got := Wrap(`to try at once: "bsmtpd queue retry --account jansen"; a-word-that-is-longer-than-a-line stays whole`, 30)
	want := []string{"to try at once:", `"bsmtpd queue retry --account jansen";`, "a-word-that-is-longer-than-a-line", "stays whole"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
	if got := Wrap("", 30); len(got) != 1 || got[0] != "" {
		t.Errorf("no text is %q", got)
	}
}
