package policy

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"bsmtpd/mail"
)

func fileFinding(file, desc, setting string) Finding {
	return Finding{Class: HasFile, Setting: setting, File: file, Note: file + " " + desc}
}

// The reason must name the file, its problem, and the setting that can be changed.
func TestEachBadFileIsNamedWithItsSetting(t *testing.T) {
	rules := Resolve(Settings{"encrypted-files": "strict", "old-macros": "off"})
	setup := fileFinding("invoice.zip › setup.exe", "is a Windows program", "windows-programs")
	for _, c := range []struct {
		findings []Finding
		want     Verdict
		reason   string
	}{
		{[]Finding{setup}, Quarantine, "invoice.zip › setup.exe is a Windows program [windows-programs]"},
		{[]Finding{setup, fileFinding("b.exe", "is a Windows program", "windows-programs"), fileFinding("c.hta", "is an HTML application", "html-applications")}, Quarantine,
			"invoice.zip › setup.exe, b.exe: each is a Windows program [windows-programs]; c.hta is an HTML application [html-applications]"},
		{[]Finding{setup, fileFinding("a.7z", "is encrypted", "encrypted-files")}, Reject, "a.7z is encrypted [encrypted-files]"},
		{[]Finding{fileFinding("a.doc", "has macros", "old-macros")}, Accept, ""},
		{[]Finding{fileFinding("a [encrypted-files].exe", "is a Windows program", "windows-programs")}, Quarantine, "a {encrypted-files}.exe is a Windows program [windows-programs]"},
		{[]Finding{{Class: HasFile, Setting: "windows-programs", Note: "b.exe is a Windows program"}}, Quarantine, "b.exe is a Windows program [windows-programs]"},
	} {
		r := rules.Decide(c.findings)
		if r.Verdict != c.want || mail.RevealContent(r.Reason) != c.reason {
			t.Errorf("%v: %s, %q; want %s, %q", c.findings, r.Verdict, r.Reason, c.want, c.reason)
		}
		if r.Verdict != Reject && r.Reply.Code != 0 {
			t.Errorf("%v: not rejected, but the reply is %s", c.findings, r.Reply)
		}
		if r.Verdict == Reject && r.Reply.String() != "550 5.7.1 the recipient does not accept this file type: "+r.Reason {
			t.Errorf("reply = %q", r.Reply)
		}
	}
}

// A message may have a hundred blocked files with arbitrarily long names.
func TestManyBadFilesFitIntoOneReplyAndOneRow(t *testing.T) {
	rules := Resolve(Settings{"windows-programs": "strict", "html-applications": "strict"})
	long := strings.Repeat("é", 40)
	var findings []Finding
	for i := range 99 {
		findings = append(findings, fileFinding(fmt.Sprint(long, PathSeparator, long, PathSeparator, long, i, ".exe"), "is a Windows program", "windows-programs"))
	}
	findings = append(findings, fileFinding("last.hta", "is an HTML application", "html-applications"))
	r := rules.Decide(findings)
	if len(r.Reason) > maxFileReasonLen || r.Files != "windows-programs,html-applications" || !strings.Contains(r.Reason, "0.exe") || !strings.HasSuffix(r.Reason, "and 98 more") {
		t.Errorf("%d bytes: %s", len(r.Reason), r.Reason)
	}
	if s := r.Reply.String(); len(s) > 500 || strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' }) {
		t.Errorf("%d bytes: %s", len(s), s)
	}
}

func TestNamesWithAccentsSurviveInTheSummary(t *testing.T) {
	key := Key{Number: 1, Secret: bytes.Repeat([]byte("k"), MinSecretBytes)}
	for _, reason := range []string{
		"café résumé.zip › naïve.exe is a Windows program [windows-programs]",
		"договор об оказании услуг.exe is a Windows program [windows-programs]",
		"請求書 \"2026\".exe is a Windows program [windows-programs]",
		strings.TrimSpace(strings.Repeat("a long name with an é in it ", 16)),
	} {
		line := Summary{Verdict: Quarantine, Category: CategoryFile, Reason: reason}.Header(key, MessageIdentity{})
		s, _, _, _ := CutSummary(line)
		if s.MarkedReason != reason {
			t.Errorf("%q came back as %q of\n%s", reason, s.MarkedReason, line)
		}
		for l := range strings.Lines(line) {
			if len(l) > 100 || strings.ContainsFunc(l, func(r rune) bool { return r > '~' }) {
				t.Errorf("a line is %q", l)
			}
		}
		if _, status := VerifySummary(line[len(SummaryHeader)+1:], []Key{key}, MessageIdentity{}); status != Genuine {
			t.Errorf("%s is %s", line, status)
		}
	}
	// A header as written by older builds.
	old := SummaryHeader + ": verdict=quarantine; score=7.5; node=a; time=1;\r\n\t(its words [7.5], a =?koi9?q?x?= and caf?)\r\n\tkey=1; sig=x\r\n"
	if s, _, _, _ := CutSummary(old); s.Reason != "its words [7.5], a =?koi9?q?x?= and caf?" {
		t.Errorf("an old one says %q", s.Reason)
	}
}
