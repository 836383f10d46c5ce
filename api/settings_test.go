package api

import (
	"encoding/json"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

func effectiveSetting(f wire.EffectiveFilter, key string) string {
	for _, s := range f.Settings {
		if s.Key == key {
			return s.Value + " of " + s.From
		}
	}
	return ""
}

func TestADomainSaysWhatItsAccountDoesNot(t *testing.T) {
	fx := newFixture(t)
	fx.setDeps(func(d *Deps) {
		d.FilterDefaults = func() policy.Settings { return policy.Settings{"virus": "quarantine"} }
	})
	fx.addAccount("jansen")
	_, err := fx.admin.SetAccountFilter(fx.ctx(), "jansen", wire.Filters{"spam": "reject", "greylist": "uit"})
	noError(t, err)
	f, err := fx.admin.SetDomainFilter(fx.ctx(), "jansen.example", wire.Filters{"spam": "Quarantine"})
	noError(t, err)
	for key, want := range map[string]string{"spam": "quarantine of domain", "greylist": "off of account", "virus": "quarantine of provider", "dmarc": "on of provider"} {
		if got := effectiveSetting(f, key); got != want {
			t.Errorf("%s is %s, want %s", key, got, want)
		}
	}
	if len(f.Settings) != len(policy.AllSettings()) || f.Settings[0].Does == "" || f.Filtered {
		t.Errorf("%+v", f)
	}

	// Older API clients omit the filter settings, which leaves them unchanged.
	fx.must(fx.admin.PutDomain(fx.ctx(), wire.Domain{Name: "jansen.example", Login: "jansen", Route: "mail.jansen.example"}))
	fx.must(fx.admin.PutAccount(fx.ctx(), wire.Account{Login: "jansen", Filtered: true}))
	if d, err := fx.admin.Domain(fx.ctx(), "jansen.example"); err != nil || d.Filter["spam"] != "quarantine" || len(d.Filter) != 1 {
		t.Errorf("%+v, %v", d, err)
	}
	// A patch changes only the settings that it names.
	fx.must(fx.admin.SetDomain(fx.ctx(), "jansen.example", wire.DomainPatch{Filter: wire.Filters{"spam": "", "dmarc": "off"}}))
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Filter: wire.Filters{"subject": "[spam]"}}))
	f, err = fx.admin.DomainFilter(fx.ctx(), "jansen.example")
	noError(t, err)
	if effectiveSetting(f, "spam") != "reject of account" || effectiveSetting(f, "dmarc") != "off of domain" || effectiveSetting(f, "subject") != "[spam] of account" || !f.Filtered {
		t.Errorf("%+v", f)
	}
	_, err = fx.admin.SetDomainFilter(fx.ctx(), "jansen.example", wire.Filters{"digest": "off"})
	wantKind(t, err, mail.Invalid, "bsmtpd account set jansen --digest off")

	// An invalid setting changes nothing, not even the route.
	before, _ := fx.admin.Domain(fx.ctx(), "jansen.example")
	route := "other.example"
	_, err = fx.admin.SetDomain(fx.ctx(), "jansen.example", wire.DomainPatch{Route: &route, Filter: wire.Filters{"spam": "delete"}})
	wantKind(t, err, mail.Invalid, "use accept, tag, quarantine or reject")
	if d, _ := fx.admin.Domain(fx.ctx(), "jansen.example"); d.Version != before.Version {
		t.Errorf("the route is %s", d.Route)
	}
}

// Importing the output of "domain list -o json" or "account export jsonl" restores the settings.
func TestSettingsGoOutAndComeBackInFiles(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	load := func(accounts bool, format, file string, dry bool) wire.Progress {
		t.Helper()
		call := fx.admin.UpdateDomains
		if accounts {
			call = fx.admin.UpdateAccounts
		}
		var changes []wire.Change
		var errs []string
		p, err := call(fx.ctx(), strings.NewReader(file), format, "f", dry, func(p wire.Progress) {
			changes, errs = append(changes, p.Changes...), append(errs, p.Errors...)
		})
		noError(t, err)
		p.Changes, p.Errors = changes, errs
		return p
	}
	file := "domain;spam;greylist\njansen.example;quarantine;nee\n"
	if p := load(false, "csv", file, true); p.Failed != 0 || p.Unchanged != 0 || len(p.Changes) != 1 || len(p.Changes[0].Fields) != 2 {
		t.Errorf("a dry run says %+v", p)
	}
	if d, _ := fx.admin.Domain(fx.ctx(), "jansen.example"); len(d.Filter) != 0 {
		t.Errorf("and has written %v", d.Filter)
	}
	if p := load(false, "csv", file, false); p.Done != 1 || p.Failed != 0 {
		t.Errorf("%+v", p)
	}
	if p := load(false, "csv", file, false); p.Unchanged != 1 {
		t.Errorf("the second time: %+v", p)
	}
	if p := load(false, "csv", "domain;spam\njansen.example;delete\n", false); p.Failed != 1 || !strings.Contains(p.Errors[0], "f:2: ") {
		t.Errorf("a mistake: %+v", p)
	}
	fx.must(fx.admin.SetAccountFilter(fx.ctx(), "jansen", wire.Filters{"subject": "[spam]"}))

	domains := collect(t, fx.admin.Domains(fx.ctx(), "", client.Page{}))
	line, err := json.Marshal(domains[0])
	noError(t, err)
	var accounts strings.Builder
	noError(t, fx.admin.ExportAccounts(fx.ctx(), &accounts, "jsonl"))
	forget := func() {
		fx.must(fx.admin.SetDomainFilter(fx.ctx(), "jansen.example", wire.Filters{"spam": "", "greylist": ""}))
		fx.must(fx.admin.SetAccountFilter(fx.ctx(), "jansen", wire.Filters{"subject": ""}))
	}
	forget()
	load(false, "jsonl", string(line), false)
	if d, _ := fx.admin.Domain(fx.ctx(), "jansen.example"); d.Filter["spam"] != "quarantine" || d.Filter["greylist"] != "off" {
		t.Errorf("from %s came %+v", line, d)
	}
	forget()
	load(true, "jsonl", accounts.String(), false)
	if a, _ := fx.admin.Account(fx.ctx(), "jansen"); a.Filter["subject"] != "[spam]" || a.Domains[0].Filter["spam"] != "quarantine" {
		t.Errorf("from %s came %+v", accounts.String(), a)
	}
}

// Importing an export also clears settings that were unset at the time of the export.
func TestAnExportTakesBackWhatWasChosenSince(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	load := func(format, file string) (p wire.Progress) {
		t.Helper()
		_, err := fx.admin.UpdateAccounts(fx.ctx(), strings.NewReader(file), format, "f", false, func(now wire.Progress) {
			p.Done, p.Errors = now.Done, append(p.Errors, now.Errors...)
		})
		noError(t, err)
		return p
	}
	fx.must(fx.admin.SetAccountFilter(fx.ctx(), "jansen", wire.Filters{"spam": "reject"}))
	for _, format := range []string{"csv", "jsonl"} {
		var export strings.Builder
		noError(t, fx.admin.ExportAccounts(fx.ctx(), &export, format))
		fx.must(fx.admin.SetAccountFilter(fx.ctx(), "jansen", wire.Filters{"spam": "accept", "subject": "[spam]"}))
		fx.must(fx.admin.SetDomainFilter(fx.ctx(), "jansen.example", wire.Filters{"virus": "quarantine"}))
		if p := load(format, export.String()); p.Done != 1 || len(p.Errors) > 0 {
			t.Errorf("%s: %+v", format, p)
		}
		a, err := fx.admin.Account(fx.ctx(), "jansen")
		noError(t, err)
		// CSV has no columns for per-domain settings, and leaves them unchanged.
		if len(a.Filter) != 1 || a.Filter["spam"] != "reject" || len(a.Domains[0].Filter) > 0 != (format == "csv") {
			t.Errorf("%s\ngave %v and %v", &export, a.Filter, a.Domains[0].Filter)
		}
		fx.must(fx.admin.SetDomainFilter(fx.ctx(), "jansen.example", wire.Filters{"virus": ""}))
	}
	// A file with only some columns changes only those.
	load("csv", "login,greylist\njansen,off\n")
	load("jsonl", `{"login":"jansen","filter":{"dmarc":"off"}}`)
	if a, _ := fx.admin.Account(fx.ctx(), "jansen"); len(a.Filter) != 3 {
		t.Errorf("%v", a.Filter)
	}
	for format, file := range map[string]string{"csv": "login,spam\njansen,delete\n", "jsonl": "\n" + `{"login":"jansen","domains":[{"domain":"jansen.example","filter":{"spam":"delete"}}]}`} {
		if p := load(format, file); len(p.Errors) != 1 || !strings.HasPrefix(p.Errors[0], "f:2: ") {
			t.Errorf("a mistake in %s: %q", format, p.Errors)
		}
	}
}

// An export from a build without filter settings leaves them unchanged.
func TestAnOlderExportChangesNothing(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.must(fx.admin.SetAccountFilter(fx.ctx(), "jansen", wire.Filters{"spam": "reject"}))
	fx.must(fx.admin.SetDomainFilter(fx.ctx(), "jansen.example", wire.Filters{"virus": "quarantine"}))
	before, err := fx.admin.Account(fx.ctx(), "jansen")
	noError(t, err)
	for format, newer := range map[string]string{"csv": `(?m)((?:[^,\n]*,){11}[^,\n]*),.*$`, "jsonl": `(),"filter":{[^}]*}`} {
		var now strings.Builder
		noError(t, fx.admin.ExportAccounts(fx.ctx(), &now, format))
		older := regexp.MustCompile(newer).ReplaceAllString(now.String(), "$1")
		p, err := fx.admin.UpdateAccounts(fx.ctx(), strings.NewReader(older), format, "f", false, func(wire.Progress) {})
		noError(t, err)
		after, err := fx.admin.Account(fx.ctx(), "jansen")
		noError(t, err)
		if !reflect.DeepEqual(before, after) || p.Unchanged != 1 || strings.Contains(older, "reject") || !strings.Contains(older, "jansen.example") {
			t.Errorf("%s\nmade %+v\nof %+v; %+v", older, after, before, p)
		}
	}
}

// With recipients=listed but no list, all addresses receive mail. The response must report that.
func TestAMissingRecipientListIsReported(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.must(fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: "two.example", Login: "jansen"}))
	unlisted := func(f wire.EffectiveFilter, err error) string {
		t.Helper()
		fx.must(nil, err)
		return fmt.Sprint(f.Unlisted)
	}
	for _, c := range []struct{ got, want string }{
		{unlisted(fx.admin.SetDomainFilter(fx.ctx(), "two.example", wire.Filters{"recipients": "off"})), "[]"},
		{unlisted(fx.admin.SetAccountFilter(fx.ctx(), "jansen", wire.Filters{"recipients": "listed"})), "[jansen.example]"},
		{unlisted(fx.admin.SetDomainFilter(fx.ctx(), "two.example", wire.Filters{"recipients": ""})), "[two.example]"},
		{unlisted(fx.admin.AccountFilter(fx.ctx(), "jansen")), "[jansen.example two.example]"},
	} {
		if c.got != c.want {
			t.Errorf("%s, want %s", c.got, c.want)
		}
	}
	fx.must(fx.admin.ChangeRecipients(fx.ctx(), "jansen.example", wire.RecipientsPatch{Add: []string{"info"}}))
	if got := unlisted(fx.admin.AccountFilter(fx.ctx(), "jansen")); got != "[two.example]" {
		t.Error(got)
	}
}
