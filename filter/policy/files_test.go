package policy

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func foundFile(file, is, setting string) Finding {
	return Finding{Class: HasFile, Setting: setting, File: file, Note: file + " " + is}
}

// Whoever reads it must know which file it was, what is wrong with it, and what can be changed.
func TestEachBadFileIsNamedWithItsSetting(t *testing.T) {
	rules := Resolve(Settings{"encrypted-files": "strict", "old-macros": "off"})
	setup := foundFile("invoice.zip › setup.exe", "is a Windows program", "windows-programs")
	for _, c := range []struct {
		found []Finding
		want  Verdict
		why   string
	}{
		{[]Finding{setup}, Quarantine, "invoice.zip › setup.exe is a Windows program [windows-programs]"},
		{[]Finding{setup, foundFile("b.exe", "is a Windows program", "windows-programs"), foundFile("c.hta", "is an HTML application", "html-applications")}, Quarantine,
			"invoice.zip › setup.exe, b.exe: each is a Windows program [windows-programs]; c.hta is an HTML application [html-applications]"},
		{[]Finding{setup, foundFile("a.7z", "is encrypted", "encrypted-files")}, Reject, "a.7z is encrypted [encrypted-files]"},
		{[]Finding{foundFile("a.doc", "has macros", "old-macros")}, Accept, ""},
		{[]Finding{foundFile("a [encrypted-files].exe", "is a Windows program", "windows-programs")}, Quarantine, "a {encrypted-files}.exe is a Windows program [windows-programs]"},
		{[]Finding{{Class: HasFile, Setting: "windows-programs", Note: "b.exe is a Windows program"}}, Quarantine, "b.exe is a Windows program [windows-programs]"},
	} {
		r := rules.Judge(c.found)
		if r.Verdict != c.want || r.Why != c.why {
			t.Errorf("%v: %s, %q; want %s, %q", c.found, r.Verdict, r.Why, c.want, c.why)
		}
		if r.Verdict != Reject && r.Reply.Code != 0 {
			t.Errorf("%v: nobody refuses it, and its sender hears %s", c.found, r.Reply)
		}
		if r.Verdict == Reject && r.Reply.String() != "550 5.7.1 the recipient does not accept this file type: "+c.why {
			t.Errorf("its sender hears %q", r.Reply)
		}
	}
}

// A message may have a hundred of them, with names as long as strangers like.
func TestManyBadFilesFitIntoOneReplyAndOneRow(t *testing.T) {
	rules := Resolve(Settings{"windows-programs": "strict", "html-applications": "strict"})
	long := strings.Repeat("é", 40)
	var found []Finding
	for i := range 99 {
		found = append(found, foundFile(fmt.Sprint(long, Within, long, Within, long, i, ".exe"), "is a Windows program", "windows-programs"))
	}
	found = append(found, foundFile("last.hta", "is an HTML application", "html-applications"))
	r := rules.Judge(found)
	if len(r.Why) > maxTold || !slices.Equal(FileSettings(r.Why), []string{"windows-programs", "html-applications"}) || !strings.Contains(r.Why, "0.exe") || !strings.HasSuffix(r.Why, "and 97 more") {
		t.Errorf("%d bytes: %s", len(r.Why), r.Why)
	}
	if s := r.Reply.String(); len(s) > 500 || strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' }) {
		t.Errorf("%d bytes: %s", len(s), s)
	}
}

func TestNamesWithAccentsSurviveInTheSummary(t *testing.T) {
	key := Key{Number: 1, Secret: bytes.Repeat([]byte("k"), MinSecret)}
	for _, why := range []string{
		"café résumé.zip › naïve.exe is a Windows program [windows-programs]",
		"договор об оказании услуг.exe is a Windows program [windows-programs]",
		"請求書 \"2026\".exe is a Windows program [windows-programs]",
		strings.TrimSpace(strings.Repeat("a long name with an é in it ", 16)),
	} {
		line := Summary{Verdict: Quarantine, Apart: ForFile, Why: why}.Line(key, Identity{})
		s, _, _, _ := CutSummary(line)
		if s.Why != why {
			t.Errorf("%q came back as %q of\n%s", why, s.Why, line)
		}
		for l := range strings.Lines(line) {
			if len(l) > 100 || strings.ContainsFunc(l, func(r rune) bool { return r > '~' }) {
				t.Errorf("a line is %q", l)
			}
		}
		if _, is := Check(line[len(SummaryField)+1:], []Key{key}, Identity{}); is != Genuine {
			t.Errorf("%s is %s", line, is)
		}
	}
	// What builds before this one have written.
	old := SummaryField + ": verdict=quarantine; score=7.5; node=a; time=1;\r\n\t(its words [7.5], a =?koi9?q?x?= and caf?)\r\n\tkey=1; sig=x\r\n"
	if s, _, _, _ := CutSummary(old); s.Why != "its words [7.5], a =?koi9?q?x?= and caf?" {
		t.Errorf("an old one says %q", s.Why)
	}
}
