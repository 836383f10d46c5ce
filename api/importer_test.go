package api

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
)

type importFunc func(c *client.Client, ctx context.Context, file io.Reader, format, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error)

// checkImport imports a CSV file and checks the reported errors and changes against want. counts holds the expected
// seen, created, unchanged and failed totals.
func (fx *fixture) checkImport(call importFunc, file string, dryRun bool, counts string, want ...string) {
	fx.t.Helper()
	var reported []string
	last, err := call(fx.admin, fx.ctx(), strings.NewReader(file), "csv", "f", dryRun, func(p wire.Progress) {
		reported = append(reported, p.Errors...)
		for _, c := range p.Changes {
			reported = append(reported, fmt.Sprint(c.Object, " ", c.Fields))
		}
	})
	if err != nil {
		fx.t.Fatal(err)
	}
	got := fmt.Sprint(last.Seen, last.Created, last.Unchanged, last.Failed)
	if got != counts || !last.Final || !slices.EqualFunc(reported, want, strings.Contains) {
		fx.t.Errorf("%s\ngives %s, want %s; reported\n%s\nwant\n%s", file, got, counts, strings.Join(reported, "\n"), strings.Join(want, "\n"))
	}
}

func TestAListOfAccountsChangesWhatItHasColumnsFor(t *testing.T) {
	fx := newFixture(t)
	fx.checkImport((*client.Client).UpdateAccounts, "login,route,aliases\njansen,a.example,info\npiet,b.example,\n", false, "2 2 0 0")
	const quotas = "login,quota\njansen,5MB\npiet,0\nx y,1MB\n"
	change := "account/jansen [{quota 0 5000000}]"
	fx.checkImport((*client.Client).UpdateAccounts, quotas, true, "3 0 1 1", `f:4: login "x y"`, change)
	fx.checkImport((*client.Client).UpdateAccounts, quotas, false, "3 0 1 1", `f:4: login "x y"`)
	fx.checkImport((*client.Client).UpdateAccounts, quotas, false, "3 0 2 1", `f:4: login "x y"`)
	if a, err := fx.admin.Account(fx.ctx(), "jansen"); err != nil || a.Quota != 5_000_000 || a.Route != "a.example" || len(a.Aliases) != 1 || a.Version != 2 {
		t.Errorf("%+v, %v", a, err)
	}
	// Existing API clients rely on this import clearing fields that have no column.
	fx.checkImport((*client.Client).ImportAccounts, quotas, false, "3 0 0 1", `f:4: login "x y"`)
	if a, err := fx.admin.Account(fx.ctx(), "jansen"); err != nil || a.Quota != 5_000_000 || a.Route != "" || len(a.Aliases) != 0 {
		t.Errorf("%+v, %v", a, err)
	}
}

func TestImportWarnsAboutAMailboxAliasAtTheProvidersDomains(t *testing.T) {
	fx := newFixture(t)
	upload := (*client.Client).UpdateAccounts
	fx.checkImport(upload, "login,aliases,domains\nschool,office,school.example(mailbox)\n", false, "1 1 0 0")
	const file = "login,aliases\nbob@school.example,billing\n"
	const warning = "f:2: warning: the aliases column gives mailbox bob@school.example addresses at the provider's domains (billing)"
	fx.checkImport(upload, file, true, "1 1 0 0", warning, "{aliases  billing}")
	fx.checkImport(upload, file, false, "1 1 0 0", warning)
	fx.checkImport(upload, file, false, "1 0 1 0")
}

func TestAnExtraWordDoesNotBecomeADomain(t *testing.T) {
	fx := newFixture(t)
	fx.checkDryRunAndImport((*client.Client).UpdateAccounts, "login,domains\njansen,a.example and b.example\n", "1 0 0 1", "f:2: domain and has no dot")
}

func TestAnExportWithADotlessDomainImportsIntoANewServer(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("piet")
	const warning = "domain intranet has no dot, so"
	fx.checkDryRunAndImport((*client.Client).UpdateDomains, "domain,account\nintranet,piet\n", "1 1 0 0", warning)
	fx.checkDryRunAndImport((*client.Client).UpdateAccounts, "login,domains\npiet,intranet\n", "1 0 1 0")
	var export strings.Builder
	noError(t, fx.admin.ExportAccounts(fx.ctx(), &export, "csv"))
	newFixture(t).checkDryRunAndImport((*client.Client).UpdateAccounts, export.String(), "1 1 0 0", warning)
}

func TestAnImportReportsListedWithoutAList(t *testing.T) {
	fx := newFixture(t)
	for _, dryRun := range []bool{true, false} {
		p, err := fx.admin.UpdateAccounts(fx.ctx(), strings.NewReader("login,recipients,domains\njansen,listed,a.example\npiet,off,b.example\n"), "csv", "f", dryRun, nil)
		if err != nil || p.NoEffectCount != 1 || !strings.HasPrefix(p.NoEffect, "f:2: recipients=listed has no effect") {
			t.Errorf("dry run %v: %+v, %v", dryRun, p, err)
		}
	}
}

func TestAListOfDomainsAddsAndMovesThem(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("piet")
	update := importFunc((*client.Client).UpdateDomains)
	fx.checkImport(update, "domain,account,route\na.example,jansen,mail.a.example\n", false, "1 1 0 0")
	const file = "domain,account\na.example,piet\njansen.example,jansen\nnew.example,piet\nprovider.example,piet\nlost.example,nobody\n"
	wrong := []string{"domain provider.example is a provider domain", "f:2: domain a.example no longer has the route mail.a.example", "nobody"}
	fx.checkImport(update, file, true, "5 1 1 2", append(wrong, "domain/a.example [{account jansen piet} {route mail.a.example }]", "domain/new.example [{account  piet}]")...)
	if d, err := fx.admin.Domain(fx.ctx(), "a.example"); err != nil || d.Login != "jansen" {
		t.Errorf("after a dry run: %+v, %v", d, err)
	}
	fx.checkImport(update, file, false, "5 1 1 2", wrong...)
	if d, err := fx.admin.Domain(fx.ctx(), "a.example"); err != nil || d.Login != "piet" || d.Route != "" {
		t.Errorf("%+v, %v", d, err)
	}
	fx.checkImport(update, "domain\nstranger.example\n", false, "1 0 0 1", "domain stranger.example is new; specify its owner")
}

// An account import reports moved domains even if no account changes.
func TestAnAccountImportReportsMovedDomains(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("piet")
	const file = "login,domains\npiet,jansen.example\njansen,\n"
	for i, want := range []int64{1, 0} {
		last, err := fx.admin.UpdateAccounts(fx.ctx(), strings.NewReader(file), "csv", "f", false, func(wire.Progress) {})
		if err != nil || last.Unchanged != 2 || last.Domains != want {
			t.Errorf("import %d: %+v, %v", i+1, last, err)
		}
	}
}

// In a large migration, many lines may conflict with existing accounts. Each must be reported with its line number
// so that it can be fixed.
func TestEachRejectedLineIsReported(t *testing.T) {
	fx := newFixture(t)
	owners, accounts, domains := "login,addresses\n", "login,addresses\n", "domain,account\n"
	var taken, lost []string
	for i := range 2*wire.MaxProgressErrors + 50 {
		owners += fmt.Sprintf("old%d,10.0.0.%d\n", i, i+1)
		accounts += fmt.Sprintf("new%d,10.0.0.%d\n", i, i+1)
		taken = append(taken, fmt.Sprintf("f:%d: account new%d: address 10.0.0.%d belongs to account old%[2]d", i+2, i, i+1))
		domains += fmt.Sprintf("d%d.example,nobody\n", i)
		lost = append(lost, fmt.Sprintf("f:%d: ", i+2))
	}
	fx.checkImport((*client.Client).UpdateAccounts, owners, false, "250 250 0 0")
	fx.checkImport((*client.Client).UpdateAccounts, accounts, true, "250 0 0 250", taken...)
	fx.checkImport((*client.Client).UpdateAccounts, accounts, false, "250 0 0 250", taken...)
	fx.checkImport((*client.Client).UpdateDomains, domains, false, "250 0 0 250", lost...)
}
