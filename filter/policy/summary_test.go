package policy

import (
	"bytes"
	"testing"

	"bsmtpd/mail"
)

// Releasing a message replaces its summary header in place.
func TestASummaryIsFoundAmongTheFieldsThatWereAdded(t *testing.T) {
	key := Key{Number: 1, Secret: bytes.Repeat([]byte("k"), MinSecretBytes)}
	line := Summary{Verdict: Quarantine, Score: 7.5, Node: "n1", At: mail.Time(1e18), Reason: "a.zip › a.exe; key=9"}.Header(key, MessageIdentity{})
	for _, around := range [][2]string{{"", ""}, {"A: 1\r\n\tb\r\n", "B: 2\r\n\tc\r\n"}, {"", "B: 2\r\n"}, {"A: 1\r\n", ""}} {
		s, before, after, found := CutSummary(around[0] + line + around[1])
		if !found || before != around[0] || after != around[1] || s.Reason != "a.zip > a.exe; key=9" || s.Score != 7.5 || s.Verdict != Quarantine || s.Node != "n1" {
			t.Errorf("%q: %+v, %q, %q, %v", around, s, before, after, found)
		}
	}
	if _, before, after, found := CutSummary("A: 1\r\n"); found || before != "A: 1\r\n" || after != "" {
		t.Errorf("%q, %q, %v", before, after, found)
	}
}

// Mail with a virus gets its own category, even if it has other findings too.
func TestSummaryRecordsCategory(t *testing.T) {
	rules := Resolve(Settings{"virus": "quarantine", "unscanned": "quarantine", "certain-spam": "quarantine"})
	spam, virus, unscanned := Finding{Score: 20, Note: "its words"}, Finding{Class: Virus}, Finding{Class: Unscanned}
	for _, c := range []struct {
		found []Finding
		want  Category
	}{
		{[]Finding{spam}, CategorySpam},
		{[]Finding{{Class: Forged, Action: Quarantine}}, CategorySpam},
		{[]Finding{spam, unscanned}, CategoryUnscanned},
		{[]Finding{unscanned, virus, spam}, CategoryVirus},
		{[]Finding{virus, {Class: Forced, Action: Reject}, unscanned}, CategoryVirus},
		{[]Finding{{Class: Forced, Action: Quarantine}}, CategoryRule},
	} {
		r := rules.Decide(c.found)
		line := Summary{Verdict: r.Verdict, Category: r.Category, Domain: "a.example"}.Header(Key{Secret: bytes.Repeat([]byte("k"), MinSecretBytes)}, MessageIdentity{})
		if s, _, _, _ := CutSummary(line); s.Category != c.want || s.Domain != "a.example" {
			t.Errorf("%+v: %+v, want %q", c.found, s, c.want)
		}
	}
	tagged := Resolve(Settings{"unscanned": "tag"})
	if r := tagged.Decide([]Finding{spam, unscanned}); r.Category != CategorySpam {
		t.Errorf("what is let in elsewhere is no reason here: %+v", r)
	}
}

// For any input, only the summary that was signed for a message verifies as genuine.
func FuzzSummary(f *testing.F) {
	keys := []Key{{Number: 2, Secret: bytes.Repeat([]byte("k"), MinSecretBytes)}}
	id := MessageIdentity{MessageID: "<1@else.example>"}
	genuine := Summary{Verdict: Tag, Score: 6, Node: "n1", At: mail.Time(1e18), Reason: "a prize"}.Header(keys[0], id)
	f.Add(genuine)
	f.Add("A: 1\r\n" + genuine + "B: 2\r\n")
	f.Add("X-Bsmtpd-Filter: verdict=accept; (; key=2; sig=\r\n")
	params, _, _, sig := splitSummary(genuine[len(SummaryHeader)+1:])
	f.Fuzz(func(t *testing.T, headers string) {
		_, before, after, found := CutSummary(headers)
		if len(before)+len(after) > len(headers) || !found && before != headers {
			t.Fatalf("%q fell into %q and %q", headers, before, after)
		}
		value := headers[len(before) : len(headers)-len(after)]
		for _, v := range []string{headers, value, value[min(len(SummaryHeader)+1, len(value)):]} {
			if s, status := VerifySummary(v, keys, id); status == Genuine {
				if a, _, _, b := splitSummary(v); a != params || b != sig {
					t.Fatalf("%q counts as genuine: %+v", v, s)
				}
			}
		}
	})
}
