package mailfile

import (
	"fmt"
	"testing"
)

func TestLostUIDsAndUIDLsAreReported(t *testing.T) {
	const list = "dovecot-uidlist"
	for name, c := range map[string]struct{ files, warnings []string }{
		"complete":         {[]string{list, "3 V1 N2\n1 P O1 :a\n", "cur/a", "a", "new/b", "b", ".Empty/cur/.keep", ""}, nil},
		"no control files": {[]string{"cur/a:2,Sa", "a"}, []string{"dovecot-keywords does not define", "CONTROL="}},
		"Courier":          {[]string{"courierimapuiddb", "1 1 2\n1 a\n", "cur/a", "a"}, []string{"courier-dovecot-migrate.pl"}},
		"outdated list":    {[]string{list, "3 V1 N1\n", "cur/a", "a"}, []string{"does not list the message"}},
		"version 2":        {[]string{list, "2 1 2\n1 N a\n", "cur/a", "a"}, []string{"version 1 or 3"}},
		"CR line endings":  {[]string{list, "3 V1 N2\r1 :a\r", "cur/a", "a"}, []string{"end in CR"}},
		"same UIDL":        {[]string{list, "3 V1 N3\n1 Px :a\n2 Px :b\n", "cur/a", "a", "cur/b", "b"}, []string{`gets "x-2"`}},
		"POP3 order":       {[]string{list, "3 V1 N3\n1 :a\n2 O1 :b\n", "cur/a", "a", "cur/b", "b"}, []string{"POP3 order"}},
	} {
		t.Run(name, func(t *testing.T) { wantReports(t, scan(t, writeTree(t, c.files...), false).Warnings, c.warnings...) })
	}
}

func TestAssumedUseOfXUIDLIsReported(t *testing.T) {
	s, err := OpenMaildir(writeTree(t, "dovecot-uidlist", "3 V1 N3\n1 P :a\n2 :b\n", "cur/a:2,", "X-UIDL: x\n", "cur/b", "X-UIDL: y\n"), Options{GuessXUIDL: true})
	must(t, err)
	defer s.Close()
	l, err := s.Scan(t.Context(), func() {})
	must(t, err)
	wantReports(t, l.Warnings, "cur/b: the inbox has X-UIDL headers, and --reuse-xuidl=false is assumed")
	if got := l.Folders[0].Messages[0].UIDL; got != "a" {
		t.Errorf("an empty P field gives the UIDL %q; want the file name", got)
	}
}

func TestSimilarWarningsAreCounted(t *testing.T) {
	files := []string{"dovecot-uidlist", "3 V1 N1\n"}
	for i := range maxSimilarWarnings + 3 {
		files = append(files, fmt.Sprint("new/", i), "")
	}
	wantReports(t, scan(t, writeTree(t, files...), false).Warnings[maxSimilarWarnings-1:], "(and 3 more like this)")
}
