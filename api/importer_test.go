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

type importCall func(c *client.Client, ctx context.Context, file io.Reader, format, name string, dryRun bool, told func(wire.Progress)) (wire.Progress, error)

// imports sends a file, and wants these errors and changes, and figures: seen, created,
// unchanged and failed.
func (w *town) imports(call importCall, file string, dryRun bool, figures string, want ...string) {
	w.t.Helper()
	var told []string
	last, err := call(w.admin, w.ctx(), strings.NewReader(file), "csv", "f", dryRun, func(p wire.Progress) {
		told = append(told, p.Errors...)
		for _, c := range p.Changes {
			told = append(told, fmt.Sprint(c.Object, " ", c.Fields))
		}
	})
	if err != nil {
		w.t.Fatal(err)
	}
	got := fmt.Sprint(last.Seen, last.Created, last.Unchanged, last.Failed)
	if got != figures || !last.Final || !slices.EqualFunc(told, want, strings.Contains) {
		w.t.Errorf("%s\ngives %s, want %s; told\n%s\nwant\n%s", file, got, figures, strings.Join(told, "\n"), strings.Join(want, "\n"))
	}
}

func TestAListOfAccountsChangesWhatItHasColumnsFor(t *testing.T) {
	w := newTown(t)
	w.imports((*client.Client).UpdateAccounts, "login,route,aliases\njansen,a.example,info\npiet,b.example,\n", false, "2 2 0 0")
	const quotas = "login,quota\njansen,5MB\npiet,0\nx y,1MB\n"
	change := "account/jansen [{quota 0 5000000}]"
	w.imports((*client.Client).UpdateAccounts, quotas, true, "3 0 1 1", `f:4: login "x y"`, change)
	w.imports((*client.Client).UpdateAccounts, quotas, false, "3 0 1 1", `f:4: login "x y"`)
	w.imports((*client.Client).UpdateAccounts, quotas, false, "3 0 2 1", `f:4: login "x y"`)
	if a, err := w.admin.Account(w.ctx(), "jansen"); err != nil || a.Quota != 5_000_000 || a.Route != "a.example" || len(a.Aliases) != 1 || a.Version != 2 {
		t.Errorf("%+v, %v", a, err)
	}
	// Programs of the first release rely on this: what has no column is emptied.
	w.imports((*client.Client).ImportAccounts, quotas, false, "3 0 0 1", `f:4: login "x y"`)
	if a, err := w.admin.Account(w.ctx(), "jansen"); err != nil || a.Quota != 5_000_000 || a.Route != "" || len(a.Aliases) != 0 {
		t.Errorf("%+v, %v", a, err)
	}
}

func TestAStrayWordDoesNotBecomeADomain(t *testing.T) {
	w := newTown(t)
	w.importsBothWays((*client.Client).UpdateAccounts, "login,domains\njansen,a.example and b.example\n", "1 0 0 1", "f:2: domain and has no dot")
}

func TestAnExportWithADotlessDomainImportsIntoANewServer(t *testing.T) {
	w := newTown(t)
	w.account("piet")
	const warning = "domain intranet has no dot, so"
	w.importsBothWays((*client.Client).UpdateDomains, "domain,account\nintranet,piet\n", "1 1 0 0", warning)
	w.importsBothWays((*client.Client).UpdateAccounts, "login,domains\npiet,intranet\n", "1 0 1 0")
	var export strings.Builder
	run(t, w.admin.ExportAccounts(w.ctx(), &export, "csv"))
	newTown(t).importsBothWays((*client.Client).UpdateAccounts, export.String(), "1 1 0 0", warning)
}

func TestAnImportReportsListedWithoutAList(t *testing.T) {
	w := newTown(t)
	for _, dryRun := range []bool{true, false} {
		p, err := w.admin.UpdateAccounts(w.ctx(), strings.NewReader("login,recipients,domains\njansen,listed,a.example\npiet,off,b.example\n"), "csv", "f", dryRun, nil)
		if err != nil || p.NoEffectCount != 1 || !strings.HasPrefix(p.NoEffect, "f:2: recipients=listed has no effect") {
			t.Errorf("dry run %v: %+v, %v", dryRun, p, err)
		}
	}
}

func TestAListOfDomainsAddsAndMovesThem(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.account("piet")
	update := importCall((*client.Client).UpdateDomains)
	w.imports(update, "domain,account,route\na.example,jansen,mail.a.example\n", false, "1 1 0 0")
	const file = "domain,account\na.example,piet\njansen.example,jansen\nnew.example,piet\nprovider.example,piet\nlost.example,nobody\n"
	wrong := []string{"domain provider.example is a provider domain", "f:2: domain a.example no longer has the route mail.a.example", "nobody"}
	w.imports(update, file, true, "5 1 1 2", append(wrong, "domain/a.example [{account jansen piet} {route mail.a.example }]", "domain/new.example [{account  piet}]")...)
	if d, err := w.admin.Domain(w.ctx(), "a.example"); err != nil || d.Login != "jansen" {
		t.Errorf("after a dry run: %+v, %v", d, err)
	}
	w.imports(update, file, false, "5 1 1 2", wrong...)
	if d, err := w.admin.Domain(w.ctx(), "a.example"); err != nil || d.Login != "piet" || d.Route != "" {
		t.Errorf("%+v, %v", d, err)
	}
	w.imports(update, "domain\nstranger.example\n", false, "1 0 0 1", "domain stranger.example is new; specify its owner")
}

// A list of accounts that moves a customer's domain says so, though no account changes.
func TestAListOfAccountsTellsOfDomainsThatItMoves(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.account("piet")
	const file = "login,domains\npiet,jansen.example\njansen,\n"
	for i, want := range []int64{1, 0} {
		last, err := w.admin.UpdateAccounts(w.ctx(), strings.NewReader(file), "csv", "f", false, func(wire.Progress) {})
		if err != nil || last.Unchanged != 2 || last.Domains != want {
			t.Errorf("import %d: %+v, %v", i+1, last, err)
		}
	}
}

// Two thousand customers come from an old system, and most of their lines are refused for what other
// customers have: each is told, with its line, or nobody would mend it.
func TestEachLineThatIsRefusedIsTold(t *testing.T) {
	w := newTown(t)
	owners, accounts, domains := "login,addresses\n", "login,addresses\n", "domain,account\n"
	var taken, lost []string
	for i := range 2*wire.MaxProgressErrors + 50 {
		owners += fmt.Sprintf("old%d,10.0.0.%d\n", i, i+1)
		accounts += fmt.Sprintf("new%d,10.0.0.%d\n", i, i+1)
		taken = append(taken, fmt.Sprintf("f:%d: account new%d: address 10.0.0.%d belongs to account old%[2]d", i+2, i, i+1))
		domains += fmt.Sprintf("d%d.example,nobody\n", i)
		lost = append(lost, fmt.Sprintf("f:%d: ", i+2))
	}
	w.imports((*client.Client).UpdateAccounts, owners, false, "250 250 0 0")
	w.imports((*client.Client).UpdateAccounts, accounts, true, "250 0 0 250", taken...)
	w.imports((*client.Client).UpdateAccounts, accounts, false, "250 0 0 250", taken...)
	w.imports((*client.Client).UpdateDomains, domains, false, "250 0 0 250", lost...)
}
