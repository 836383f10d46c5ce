package directory

import (
	"slices"
	"strings"
	"testing"

	"bsmtpd/mail/nexthop"
)

// mergeIntoJansen returns the account jansen after importing text, which must hold exactly one valid record.
func mergeIntoJansen(t *testing.T, text string, f Format) Account {
	t.Helper()
	jansen := Account{Login: "jansen", Plan: PlanPaid, Quota: 1 << 30, Contact: "beheer@jansen.example", Locale: LocaleNL, Access: AccessADSL,
		Route: nexthop.Route{Host: "mail.jansen.example", Port: 26}, Aliases: []string{"info"}, Filtered: true, Inactive: "bill not paid"}
	withAddresses("192.0.2.10")(&jansen)
	n := 0
	for rec, err := range ReadRecords(strings.NewReader(text), "f", f, ExtraColumns{}) {
		if n++; err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		jansen = rec.Merge(&jansen)
	}
	if n != 1 {
		t.Fatalf("%s: %d records", text, n)
	}
	return jansen
}

func TestWhatAFileHasNoColumnForStaysAsItIs(t *testing.T) {
	before := Differences(nil, new(mergeIntoJansen(t, "login\njansen\n", FormatCSV)))
	if len(before) != 10 {
		t.Errorf("a file of logins changes jansen: %v", before)
	}
	for text, format := range map[string]Format{"login,quota\njansen,100MiB\n": FormatCSV, `{"login":"jansen","quota":"100MiB"}`: FormatJSONLines} {
		original, after := mergeIntoJansen(t, "login\njansen\n", FormatCSV), mergeIntoJansen(t, text, format)
		if d := Differences(&original, &after); len(d) != 1 || d[0] != (Difference{"quota", "1073741824", "104857600"}) {
			t.Errorf("%s changes %v", text, d)
		}
	}
	if a := mergeIntoJansen(t, "login,addresses,aliases,contact\njansen,,,\n", FormatCSV); a.Addresses != nil || a.Aliases != nil || a.Contact != "" || a.Route.Port != 26 {
		t.Errorf("empty cells empty, and nothing else: %+v", a)
	}
}

func TestInactiveIsYesNoOrAReason(t *testing.T) {
	for word, want := range map[string]string{
		"no": "", "FALSE": "", "nee": "", "0": "", "onwaar": "", "actief": "", "": "",
		"ja": "bill not paid", "TRUE": "bill not paid", "1": "bill not paid", "WAAR": "bill not paid", "inactief": "bill not paid", // the existing reason is kept
		"moved to Norway": "moved to Norway", "no longer a customer": "no longer a customer", "inactive: no": "no",
	} {
		for text, format := range map[string]Format{"login,inactive\njansen," + word + "\n": FormatCSV, `{"login":"jansen","inactive":"` + word + `"}`: FormatJSONLines} {
			if got := mergeIntoJansen(t, text, format).Inactive; got != want {
				t.Errorf("%s: %q, want %q", text, got, want)
			}
		}
	}
	if a := mergeIntoJansen(t, `{"login":"jansen","inactive":false,"filtered":"nee"}`, FormatJSONLines); a.Inactive != "" || a.Filtered {
		t.Errorf("%+v", a)
	}
	for rec, err := range ReadRecords(strings.NewReader("login,inactive\nnew,ja\n"), "f", FormatCSV, ExtraColumns{}) {
		if a := rec.Merge(nil); err != nil || a.Inactive != defaultInactiveReason {
			t.Errorf("a new account: %+v, %v", a, err)
		}
	}
}

func TestAReasonThatReadsLikeANoComesBack(t *testing.T) {
	for _, reason := range []string{"no", "Ja", "inactief", "inactive: no", "inactive: ", "paid, not"} {
		rec := Record{Account: Account{Login: "a"}}
		written := (&Record{Account: Account{Inactive: reason}}).getInactive()
		if err := rec.setInactive(written); err != nil || rec.Account.Inactive != reason || rec.inactiveNoReason {
			t.Errorf("%q was written as %q and read as %+v, %v", reason, written, rec, err)
		}
	}
}

func TestJSONIsReadAsJqWritesIt(t *testing.T) {
	for form, text := range map[string]string{
		"lines": "{\"login\":\"a\"}\n\n{\"login\":\"b\"}\n", "a list": "[{\"login\":\"a\"},\n{\"login\":\"b\"}]\n",
		"laid out": "{\n  \"login\": \"a\"\n}\n{\n  \"login\": \"b\"\n}\n", "a list laid out": " [\n {\n  \"login\": \"a\"\n },\n {\n \"login\":\"b\"}\n]",
		"a mark": "\ufeff{\"login\":\"a\"}\r\n{\"login\":\"b\"}",
	} {
		if got := readAll(text, FormatJSONLines); got != "a quota=0\nb quota=0" {
			t.Errorf("%s: %s", form, got)
		}
	}
	for text, want := range map[string]string{
		"[{\"login\":\"a\"},\n{\"login\":\"b c\"},\n{\"login\":\"d\"}\n": "a quota=0\nerror f:2: login \"b c\"",
		"[\n{\"login\":\"a\"},\n{\"login\" \"b\"}]":                      "a quota=0\nerror f:3: invalid character",
		"{\"login\":\"a\",\"inactive\":\"K\xf6ln\"}":                     "error f:1: not UTF-8 text",
	} {
		if got := readAll(text, FormatJSONLines); !strings.HasPrefix(got, want) {
			t.Errorf("%s\n%s\nwant\n%s", text, got, want)
		}
	}
}

func TestDomainsAreReadFromAFile(t *testing.T) {
	old := Domain{Name: "a.example", Login: "jansen", Route: nexthop.Route{Host: "mail.a.example", Port: 26}}
	for text, want := range map[string]string{
		"domain;account\na.example;piet\n":   "piet mail.a.example:26",
		"domain,route\nA.example.,b:27\n":    "jansen b:27",
		"domain,route\na.example,\n":         "jansen ",
		"domain\na.example\n":                "jansen mail.a.example:26",
		"account,domain\npiet,new.example\n": "piet ",
		"domain\nnew.example\n":              "domain new.example is new; specify its owner in the account column",
		"domain,account\na.example,\n":       "f:2: the account column is empty",
		"account\njansen\n":                  "f:1: the column domain is missing",
	} {
		for rec, err := range ReadDomains(strings.NewReader(text), "f", FormatCSV, ExtraColumns{}) {
			var d Domain
			if err == nil {
				var existing *Domain
				if rec.Domain.Name == old.Name {
					existing = &old
				}
				d, err = rec.Merge(existing)
			}
			got := string(d.Login) + " " + d.Route.String()
			if err != nil {
				got = err.Error()
			}
			if got != want && (err == nil || !strings.HasPrefix(got, want)) {
				t.Errorf("%s: %s, want %s", text, got, want)
			}
		}
	}
}

func TestDomainListOutputOverridesRoute(t *testing.T) {
	old := Domain{Name: "a.example", Login: "jansen", Route: nexthop.Route{Host: "new.example"}}
	for text, want := range map[string]string{
		`{"domain":"a.example","account":"jansen"}`: "new.example",
		`{"domain":"a.example","account":"jansen","created":"2026-12-01T10:00:00Z","changed":"2026-12-01T10:00:00Z","version":1}`: "",
	} {
		for rec, err := range ReadDomains(strings.NewReader(text), "f", FormatJSONLines, ExtraColumns{}) {
			if err != nil {
				t.Fatal(err)
			}
			if d, err := rec.Merge(&old); err != nil || d.Route.String() != want {
				t.Errorf("%s: route %q, want %q; %v", text, d.Route, want, err)
			}
		}
	}
}

func TestLegacyExportRestoresAccounts(t *testing.T) {
	const (
		jansen = `{"login":"jansen","plan":"free","locale":"en"}`
		piet   = `{"login":"piet","addresses":["192.0.2.1"],"plan":"paid","locale":"nl","inactive":"no","quota":5,"domains":[{"domain":"piet.example"}]}`
	)
	current := Account{Plan: PlanPaid, Locale: LocaleNL, Route: nexthop.Route{Host: "new.example"}, Aliases: []string{"new"}, Inactive: "moved", Quota: 9}
	// after merges each record into current and returns the resulting login, route and inactive reason.
	after := func(text string) (out []string) {
		for rec, err := range ReadRecords(strings.NewReader(text), "f", FormatJSONLines, ExtraColumns{}) {
			if err != nil {
				t.Fatalf("%s: %v", text, err)
			}
			old := current
			old.Login = rec.Account.Login
			a := rec.Merge(&old)
			out = append(out, strings.TrimSpace(string(a.Login)+" "+a.Route.String()+" "+a.Inactive))
		}
		return out
	}
	for name, c := range map[string]struct {
		text string
		want []string
	}{
		"an export":                      {jansen + "\n" + piet + "\n" + jansen + "\n", []string{"jansen", "piet  no", "jansen"}},
		"as Windows saves it":            {"\ufeff" + jansen + "\r\n" + piet, []string{"jansen", "piet  no"}},
		"with an inserted line":          {piet + "\n" + `{"login":"jansen","quota":7}`, []string{"piet  no", "jansen new.example moved"}},
		"a list to change plans":         {jansen + "\n" + jansen + "\n", []string{"jansen new.example moved", "jansen new.example moved"}},
		"a list that a script made":      {strings.ReplaceAll(piet, `":`, `": `), []string{"piet new.example"}},
		"a row as account list tells it": {`{"login":"jansen","created":"2026-12-01T10:00:00Z","changed":"2026-12-01T10:00:00Z"}`, []string{"jansen"}},
	} {
		if got := after(c.text); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
