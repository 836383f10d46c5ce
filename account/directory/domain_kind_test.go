package directory

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

func TestOnlyMailboxDomainsRestrictAddresses(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("jansen", withAliases("jan"))
	fx.putDomains(PutDomain{Domain: Domain{Name: "box.example", Login: "jansen", Kind: KindMailbox, Addresses: []string{"Info@box.example", "c++"}}},
		PutDomain{Domain: Domain{Name: "all.example", Login: "jansen", Kind: KindCatchAll}},
		PutDomain{Domain: Domain{Name: "push.example", Login: "jansen", Kind: "push"}})
	for _, c := range []struct {
		to                 mail.Address
		accepts, inMailbox bool
	}{
		{"info@box.example", true, true}, {"INFO+a+b@box.example", true, true}, {`"info"@box.example`, true, true}, {"c+++x@box.example", true, true},
		{"jansen@box.example", true, true}, {"jan+x@box.example", true, true}, {"Postmaster@box.example", true, true}, {"abuse@box.example", true, true},
		{"c@box.example", false, true}, {"+info@box.example", false, true}, {"sales@box.example", false, true},
		{"sales@all.example", true, true}, {"sales@push.example", true, false}, {"jan@provider.example", true, true},
	} {
		d, err := fx.reader().Lookup(c.to)
		if err != nil || d.Accepts(c.to) != c.accepts || d.InMailbox() != c.inMailbox {
			t.Errorf("%s: taken %v, kept %v, %v", c.to, d.Accepts(c.to), d.InMailbox(), err)
		}
	}
}

func TestMailboxDomainValidation(t *testing.T) {
	many := make([]string, MaxMailboxAddresses+1)
	for i := range many {
		many[i] = fmt.Sprint("a", i)
	}
	for want, d := range map[string]Domain{
		"use push, box (a mailbox domain) or catch-all": {Kind: "pop"},
		"only a mailbox domain has an address list":     {Kind: KindCatchAll, Addresses: []string{"info"}},
		"before the @":       {Kind: KindMailbox, Addresses: []string{"info@other.example"}},
		"quotes and spaces":  {Kind: KindMailbox, Addresses: []string{`"a b"`}},
		"is empty":           {Kind: KindMailbox, Addresses: []string{""}},
		"too many addresses": {Kind: KindMailbox, Addresses: many},
	} {
		d.Name, d.Login = "box.example", "jansen"
		if _, err := CheckDomain(d); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestKindsSurviveAnExport(t *testing.T) {
	rec := Record{Account: Account{Login: "jansen", Plan: PlanFree, Locale: LocaleEN}, Domains: domainRecords([]Domain{
		{Name: "a.example", Login: "jansen", Kind: KindMailbox, Addresses: []string{"a=b", "info"}, Route: nexthop.Route{Host: "2001:db8::1", Port: 26}},
		{Name: "b.example", Login: "jansen", Kind: KindCatchAll}, {Name: "c.example", Login: "jansen", Kind: KindMailbox}, {Name: "d.example", Login: "jansen"}}...)}
	for _, format := range []Format{FormatCSV, FormatJSONLines} {
		var file strings.Builder
		w, _ := NewRecordWriter(&file, format, nil)
		if w.Write(rec) != nil || w.Flush() != nil {
			t.Fatal("not written")
		}
		for got, err := range ReadRecords(strings.NewReader(file.String()), "f", format, ExtraColumns{}) {
			if err != nil || formatRecord(got) != formatRecord(rec) {
				t.Errorf("%s: %s, %v", &file, formatRecord(got), err)
			}
		}
	}
}

// Scripts that predate domain kinds import complete files every night, and must not reset the kinds.
func TestAFileThatNamesNoKindLeavesIt(t *testing.T) {
	old := &Domain{Name: "a.example", Login: "jansen", Kind: KindMailbox, Addresses: []string{"info"}}
	describe := func(d Domain) string { return fmt.Sprint(d.Kind, " ", d.Addresses) }
	formatOf := func(text string) Format {
		if text[0] == '{' {
			return FormatJSONLines
		}
		return FormatCSV
	}
	for text, want := range map[string]string{
		strings.Join(basicColumns, ",") + "\njansen,,,,,,,,,,,a.example\n":           "box [info]",
		"login,domains\njansen,a.example(push)\n":                                    "push []",
		"login,domains\njansen,a.example(box:shop)\n":                                "box [shop]",
		`{"login":"jansen","domains":[{"domain":"a.example"}]}`:                      "box [info]",
		`{"login":"jansen","domains":[{"domain":"a.example","addresses":["shop"]}]}`: "box [shop]",
		`{"login":"jansen","domains":[{"domain":"a.example","kind":"catch-all"}]}`:   "catch-all []",
	} {
		for rec, err := range ReadRecords(strings.NewReader(text), "f", formatOf(text), ExtraColumns{}) {
			if err != nil || describe(rec.MergeDomain(0, old)) != want {
				t.Errorf("%s: %+v, %v", text, rec.Domains, err)
			}
		}
	}
	for text, want := range map[string]string{
		"domain,account,route\na.example,jansen,\n":                             "box [info]",
		"domain,kind\na.example,Box\n":                                          "box [info]",
		"domain,kind\na.example,catch-all\n":                                    "catch-all []",
		"domain,addresses\na.example,shop desk\n":                               "box [desk shop]",
		`{"domain":"a.example","account":"jansen","created":"x","changed":"x"}`: "box [info]",
		`{"domain":"a.example","kind":"box"}`:                                   "box []",
		`{"domain":"a.example","kind":"push"}`:                                  "push []",
	} {
		for rec, err := range ReadDomains(strings.NewReader(text), "f", formatOf(text), ExtraColumns{}) {
			if d, oerr := rec.Merge(old); err != nil || oerr != nil || describe(d) != want {
				t.Errorf("%s: %s, %v, %v", text, describe(d), err, oerr)
			}
		}
	}
}
