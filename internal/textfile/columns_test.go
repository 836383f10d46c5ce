package textfile

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"
)

func TestColumnsAreMatchedIgnoredOrRefused(t *testing.T) {
	schema := Schema{Names: []string{"login", "quota", "spam-score", "max_age", "inactive"}, Similar: map[string]string{"status": "inactive"}}
	for text, want := range map[string]string{
		"Login,Spam Score,max-age\na,1,2\n": "[0 2 3] row",
		"login,Remarks\na,#N/A K\xf6ln\n":   `1: column "remarks" is ignored [0 -1] row`,
		"login,#quota\na,1\n":               `1: column "#quota" is ignored [0 -1] row`,
		"login,quota,old quota\na,1,2\n":    `1: column "old quota" is ignored [0 1 -1] row`,
		"Customers\nlogin\na\n":             "2: the text above this header row is ignored [0] row",
		"login,spam-scor\n":                 `line 1: column "spam-scor" is unknown but resembles "spam-score"`,
		"login,Quota (MB)\n":                `line 1: column "quota (mb)" is unknown but resembles "quota"`,
		"login,status\n":                    `line 1: column "status" is unknown but resembles "inactive"`,
		"login,spam score,spam_score\n":     `line 1: column "spam-score" appears twice`,
		"login,quota\nlogin,inactive\n":     "[0 1] line 2: a second table starts here with different columns",
	} {
		r, err := NewReader(strings.NewReader(text), 1<<10, MatchColumns([]string{"login"}))
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		at, err := r.Match(schema, func(line int, text string) { got += fmt.Sprintf("%d: %s ", line, text) })
		if err == nil {
			got += fmt.Sprint(at, " ")
			_, _, err = r.Read()
		}
		if err != nil {
			got += err.Error()
		} else {
			got += "row"
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%q: %s; want %s", text, got, want)
		}
	}
}

func TestDatesAreReadOnlyIfUnambiguous(t *testing.T) {
	for want, forms := range map[string][]string{
		"2027-12-31T00:00:00Z":                      {"2027-12-31", "2027/12/31", "31/12/2027", "12/31/2027", "31.12.2027", "31-Dec-2027", "December 31, 2027", "31 DEC 2027"},
		"2027-12-31T18:00:00Z":                      {"2027-12-31T18:00:00Z", "2027-12-31T19:00:00+0100", "2027-12-31 13:00:00-05:00", "2027-12-31T18:00:00.000Z", "12/31/2027 6:00 PM", "31-12-2027 18:00 UTC"},
		"2027-02-02T00:00:00Z":                      {"2/2/2027"},
		"ambiguous; write 2027-02-01 or 2027-01-02": {"01/02/2027", "1.2.2027 10:00"},
		"not a date":                                {"", "31/12/27", "46752", "31/02/2027", "2027-12-31 25:00"},
	} {
		for _, form := range forms {
			at, err := ParseTime(form)
			got := at.UTC().Format(time.RFC3339)
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, want) {
				t.Errorf("%q: %s; want %s", form, got, want)
			}
		}
	}
}

func FuzzParseTime(f *testing.F) {
	f.Add("12/31/2027 6:00 PM")
	f.Add("2027-12-31T19:00:00+01:00")
	f.Fuzz(func(t *testing.T, s string) {
		if at, err := ParseTime(s); err == nil && !strings.Contains(s, fmt.Sprintf("%04d", at.Year())) {
			t.Errorf("%q is read as %v", s, at)
		}
	})
}

func TestALineCutOffByAReadErrorIsNotReturned(t *testing.T) {
	broken := errors.New("broken")
	var last error
	for line, err := range Lines(io.MultiReader(strings.NewReader("anna:{PLAIN}sec"), iotest.ErrReader(broken)), 100) {
		if last = err; err == nil {
			t.Errorf("got %q", line.Text)
		}
	}
	if !errors.Is(last, broken) {
		t.Errorf("got %v", last)
	}
}
