package policy

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"bsmtpd/internal/i18n"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// declaredCauses returns the constants of type Cause in the package's source, so that no list can omit one.
func declaredCauses(t *testing.T) (causes []Cause) {
	files, _ := filepath.Glob("*.go")
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			spec, ok := n.(*ast.ValueSpec)
			if !ok || len(spec.Values) == 0 || !strings.HasPrefix(spec.Names[0].Name, "Cause") {
				continue
			}
			if spec.Names[0].Name == "CauseOther" {
				causes = append(causes, CauseOther)
				continue
			}
			literal, ok := spec.Values[0].(*ast.BasicLit)
			if !ok || len(spec.Names) > 1 {
				t.Fatalf("%s: declare each cause by itself, with a string literal", spec.Names[0])
			}
			value, _ := strconv.Unquote(literal.Value)
			causes = append(causes, Cause(value))
		}
	}
	return causes
}

// Customers see why mail was filtered in their own language. Every cause needs a catalog text in each language, and
// every text needs a cause.
func TestEveryCauseHasATranslation(t *testing.T) {
	catalogs, _ := filepath.Glob("../../internal/i18n/causes_??.txt")
	if len(catalogs) < 2 {
		t.Fatalf("catalogs: %v", catalogs)
	}
	causes := declaredCauses(t)
	for _, path := range catalogs {
		lang := strings.TrimSuffix(strings.TrimPrefix(filepath.Base(path), "causes_"), ".txt")
		catalog := i18n.Causes(lang)
		unused := maps.Clone(catalog)
		for _, c := range causes {
			if name := c.Public(); name != "" && catalog[name] == "" {
				t.Errorf("%s: no catalog text for the cause %q", lang, name)
			}
			delete(unused, c.Public())
		}
		for name := range unused {
			t.Errorf("%s: catalog key %s is not a cause", lang, name)
		}
	}
}

var causeKey = Key{Secret: make([]byte, MinSecretBytes)}

func TestTheStoredCauseOverridesTheText(t *testing.T) {
	const misleading = "virus x.exe [windows-programs]; callout refused for a@b.example: 554 no"
	for _, c := range []struct {
		stored history.Cause
		reason string
		want   Explanation
	}{
		{CauseRule.Record(), misleading, Explanation{Cause: CauseRule}},
		{CauseOther.Record(), "SPF fail (2.0)", Explanation{Cause: CauseOther}},
		{history.Cause{Code: "file", Files: "old-macros,new-macros"}, misleading,
			Explanation{Cause: CauseFile, Files: []string{"old-macros", "new-macros"}}},
		{history.Cause{Code: "spam", Callout: "a: 554 no"}, "virus name (2.0); reworded a: 554 no",
			Explanation{Cause: CauseSpam, Signals: []Signal{{"virus name", "", 2}}, Callout: "a: 554 no"}},
		{history.Cause{}, misleading, Explanation{Cause: CauseFile, Files: []string{"windows-programs"}, Callout: "a@b.example: 554 no"}},
	} {
		got := ExplainAttempt(&history.Attempt{Cause: c.stored, Reason: c.reason, Reply: "550 5.7.1 no"})
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%+v: %+v, want %+v", c.stored, got, c.want)
		}
	}
}

func TestTheDecidingFindingSetsTheCause(t *testing.T) {
	r := Rules{SpamScore: 5, CertainScore: 10, Spam: Quarantine, Certain: Reject, Virus: Reject, DMARC: true, Spoofing: On, Unscanned: Tag,
		Files: map[string]Verdict{"old-macros": Quarantine, "dos-programs": Quarantine}}
	file := func(setting string) Finding { return Finding{Class: HasFile, Setting: setting, Note: "[new-macros]"} }
	for _, c := range []struct {
		findings []Finding
		cause    Cause
		files    string
	}{
		{[]Finding{{Score: 1}}, "", ""},
		{[]Finding{{Score: 6, Note: "virus Eicar"}}, CauseSpam, ""},
		{[]Finding{{Score: 6}, {Class: Forged, Action: Quarantine}}, CauseForged, ""},
		{[]Finding{{Class: Spoofed}}, CauseSpoofed, ""},
		{[]Finding{{Class: Unscanned}}, CauseUnscanned, ""},
		{[]Finding{{Class: Forced, Action: Reject}}, CauseOther, ""},
		{[]Finding{{Class: Forced, Action: Reject, Cause: CauseBlocked}}, CauseBlocked, ""},
		{[]Finding{file("old-macros"), file("auto-macros"), file("dos-programs")}, CauseFile, "dos-programs,old-macros"},
		{[]Finding{file("old-macros"), {Class: Virus}}, CauseVirus, ""},
		{[]Finding{file("old-macros"), {Score: 20}}, CauseSpam, KeyCertainSpam},
	} {
		if d := r.Decide(c.findings); d.Cause != c.cause || d.Files != c.files {
			t.Errorf("%+v: %q %q, want %q %q", c.findings, d.Cause, d.Files, c.cause, c.files)
		}
	}
}

func TestOnlyListedCausesPermitARelease(t *testing.T) {
	const spam, forged = "SPF fail (6.0)", "DMARC check failed: no signature"
	for _, c := range []struct {
		summary  Summary
		helpdesk bool
		customer Restriction
	}{
		{Summary{Cause: CauseSpam, Reason: forged}, true, Unrestricted},
		{Summary{Cause: CauseSpam, Category: CategoryFile}, false, Unrestricted},
		{Summary{Cause: CauseSpam, Category: CategoryVirus}, false, RestrictedVirus},
		{Summary{Cause: CauseForged, Reason: spam}, false, Unrestricted},
		{Summary{Cause: CauseBlocked, Reason: "x; cause=spam; (y) key=0"}, false, Unrestricted},
		{Summary{Cause: CauseVirus, Reason: spam}, false, RestrictedVirus},
		{Summary{Cause: CauseOther, Reason: spam}, false, RestrictedUnknown},
		{Summary{Cause: "of-a-newer-build", Reason: spam}, false, RestrictedUnknown},
		{Summary{Reason: "any text of release 1.1"}, true, Unrestricted},
		{Summary{Reason: forged}, false, Unrestricted},
	} {
		c.summary.Verdict = Quarantine
		headers := c.summary.Header(causeKey, MessageIdentity{})
		if got := HelpdeskMayRelease(headers); got != c.helpdesk {
			t.Errorf("%+v: the help desk may release it: %v", c.summary, got)
		}
		if got := verdictRestriction(headers); got != c.customer {
			t.Errorf("%+v: restriction %q, want %q", c.summary, got, c.customer)
		}
	}
}

func TestTheHeaderSignsTheCause(t *testing.T) {
	s := Summary{Verdict: Tag, Cause: CauseFile, Files: "old-macros,new-macros", Forged: true, Junk: true}
	header := s.Header(causeKey, MessageIdentity{})
	value := strings.TrimPrefix(header, SummaryHeader+":")
	got, status := VerifySummary(value, []Key{causeKey}, MessageIdentity{})
	if status != Genuine || got.Cause != s.Cause || got.Files != s.Files {
		t.Errorf("%s: %+v", status, got)
	}
	if _, status := VerifySummary(strings.Replace(value, "cause=file", "cause=spam", 1), []Key{causeKey}, MessageIdentity{}); status != Altered {
		t.Errorf("a changed cause is %s", status)
	}
	if m := (spool.Message{PrependHeaders: header}); !m.IsJunk() || !m.IsForged() {
		t.Errorf("the spool misses the marks in %q", header)
	}
	s.Verdict = Accept
	if header := s.Header(causeKey, MessageIdentity{}); strings.Contains(header, "cause=") || strings.Contains(header, "files=") {
		t.Errorf("released mail has %q", header)
	}
}
