package textfile

import (
	"encoding/csv"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestWriterEscapesFormulas(t *testing.T) {
	cells := []string{`=HYPERLINK("http://evil.example";"click")`, "'=1", "+1", "-2", "@SUM(A1)", "it's fine", "'", "a=b", "''x", "\t=1", "\n=1", "＝1", "#N/A",
		`"x;=1+1;"@jansen.example`, `a; b;;+1; @x;"-2`, "a;'=1", "a;''=1", "a;'b", "=1;=2", "a\n=1", "a;\t\u200b＝1"}
	var b strings.Builder
	w := NewWriter(&b)
	w.Write(strings.Split("abcdefghijklmnopqrstuvwxyz"[:len(cells)], ""))
	w.Write(cells)
	w.Flush()
	rows, err := csv.NewReader(strings.NewReader(b.String())).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	formula := regexp.MustCompile(`(^|[;\t\n])[ "\pC]*[-=+@＝]`)
	for _, s := range rows[1] {
		if formula.MatchString(s) {
			t.Errorf("%q has a formula", s)
		}
	}
	r, err := NewReader(strings.NewReader(b.String()), 1000, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, got, err := r.Read(); err != nil || !slices.Equal(got, cells) {
		t.Errorf("%q came back as %q, %v", cells, got, err)
	}
}

func TestParseBool(t *testing.T) {
	for s, want := range map[string]string{"TRUE": "yes", "WAAR": "yes", " Ja ": "yes", "1": "yes", "FALSE": "no", "ONWAAR": "no", "": "no", "0": "no",
		"FAUX": "no", "WAHR": "yes", "maybe": "?", "2": "?"} {
		yes, known := ParseBool(s)
		if got := map[bool]string{true: "yes", false: "no"}[yes]; known && got != want || known == (want == "?") {
			t.Errorf("%q is %s, %v, want %s", s, got, known, want)
		}
	}
}
