package api

import (
	"context"
	"io"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// checkDryRunAndImport checks that a dry run and the real run report the same counts and errors; see checkImport.
func (fx *fixture) checkDryRunAndImport(call importFunc, file, counts string, want ...string) {
	fx.t.Helper()
	withoutChanges := func(c *client.Client, ctx context.Context, file io.Reader, format, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error) {
		return call(c, ctx, file, format, name, dryRun, func(p wire.Progress) { onProgress(wire.Progress{Errors: p.Errors}) })
	}
	fx.checkImport(withoutChanges, file, true, counts, want...)
	fx.checkImport(withoutChanges, file, false, counts, want...)
}

func TestConflictingAccountsAndDomainsAreBothRefused(t *testing.T) {
	fx := newFixture(t)
	fx.checkDryRunAndImport((*client.Client).UpdateAccounts, "login,addresses,domains\na,192.0.2.1,a.example\nb,,shared.example\nA,192.0.2.2,\nc,,shared.example\nd,,d.example\n", "4 1 0 3",
		"f:2: line 2 and line 4 conflict: both are for account a", "f:3: line 3 and line 5 conflict: both are for domain shared.example", "f:4: line 2 and line 4", "f:5: line 3 and line 5")
	for _, login := range []mail.Login{"a", "b", "c"} {
		_, err := fx.admin.Account(fx.ctx(), login)
		wantKind(t, err, mail.NotFound, string(login))
	}
	fx.checkDryRunAndImport((*client.Client).UpdateDomains, "domain,spam\nd.example,reject\nd.example,tag\n", "2 0 0 2", "f:2: line 2 and line 3", "f:3: line 2 and line 3")
}

func TestTwoAccountsWithOneAddressOrAliasAreBothRefused(t *testing.T) {
	fx := newFixture(t)
	const file = "login,addresses,aliases,domains\na,192.0.2.1,,\nb,192.0.2.1,,\nc,,sales,\nd,,Sales,\ne,192.0.2.2,info,e.example\ne,192.0.2.2,info,f.example\n"
	fx.checkDryRunAndImport((*client.Client).UpdateAccounts, file, "5 1 0 4",
		"f:2: line 2 and line 3 conflict: both are for address 192.0.2.1", "f:3: line 2 and line 3", "f:4: line 4 and line 5 conflict: both are for alias sales", "f:5: line 4 and line 5")
}

func TestRepeatedLinesCountAlikeInADryRun(t *testing.T) {
	fx := newFixture(t)
	fx.checkDryRunAndImport((*client.Client).UpdateAccounts, "login,spam score,domains,Remarks\na,7,a.example,x\na,7,b.example,y\n", "1 1 0 0", `f:1: column "remarks" is ignored`)
	fx.checkDryRunAndImport((*client.Client).UpdateDomains, "domain,spam,max age\na.example,reject,9d\na.example,reject,9d\n", "2 0 1 0")
}

func TestTwoPasswordsForOneAccountAreBothRefused(t *testing.T) {
	fx := newFixture(t)
	for _, login := range []string{"jansen", "piet", "smit", "visser"} {
		fx.addAccount(login)
	}
	call := func(c *client.Client, ctx context.Context, file io.Reader, _, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error) {
		return c.ImportPasswords(ctx, file, name, dryRun, onProgress)
	}
	const file = "jansen:{PLAIN}one\nJANSEN:{PLAIN}two\npiet:{PLAIN}three\nsmit:!\nsmit:{PLAIN}four\nvisser:{PLAIN}five:1:0:9:7::1:\n"
	fx.checkDryRunAndImport(call, file, "6 1 0 5", "f:1: jansen: line 1 and line 2 conflict: both are for account jansen", "f:2: JANSEN: line 1 and line 2",
		"f:4: smit: line 4 and line 5", "f:5: smit: line 4 and line 5", "f:6: visser: the login expired on 1970-01-02")
	if fx.hashOf("jansen") != "" || fx.hashOf("smit") != "" || fx.hashOf("piet") == "" {
		t.Error("only piet should have a password")
	}
	fx.checkDryRunAndImport(call, "piet:{PLAIN}six\njansen:!\n", "2 0 1 0", "f:1: piet already has a password", "f:2: jansen: the login is locked")

	// Setting the same hash again would end the customer's sessions.
	const hashed = "smit:$1$saltsalt$qjXMvbEw8oaL.CzflDtaK/\n"
	fx.checkDryRunAndImport(call, hashed, "1 1 0 0")
	fx.checkDryRunAndImport(call, hashed, "1 0 1 0")
}

func TestAListDryRunFindsWhatTheRealRunRefuses(t *testing.T) {
	fx := newFixture(t)
	call := func(c *client.Client, ctx context.Context, file io.Reader, _, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error) {
		return c.ImportEntries(ctx, file, name, client.ListFilter{}, wire.ListPut{DryRun: dryRun}, onProgress)
	}
	const file = "whom,list,account,until\na.example,block,,\na.example,allow,,\nb.example,,,\nb.example,,,\nc.example,,nobody,\nd.example,,,31/12/1999\n"
	fx.checkDryRunAndImport(call, file, "6 1 1 4", "f:2: a.example: line 2 and line 3", "f:3: a.example: line 2 and line 3", "f:6: there is no account nobody", "f:7: d.example: the expiry time is in the past")
	if got := fx.listEntries(client.ListFilter{}); strings.Contains(got, "a.example") || !strings.Contains(got, "b.example") {
		t.Errorf("listed: %s", got)
	}
}

func TestAReplacingImportClearsNothingIfItIgnoresAColumn(t *testing.T) {
	fx := newFixture(t)
	for _, step := range []struct{ file, route string }{
		{"login,route\na,mx.a.example\n", "mx.a.example"},
		{"login,Remarks\na,mx.a.example\n", "mx.a.example"},
		{"login\na\n", ""},
	} {
		fx.must(fx.admin.ImportAccounts(fx.ctx(), strings.NewReader(step.file), "csv", "f", false, func(wire.Progress) {}))
		if a, err := fx.admin.Account(fx.ctx(), "a"); err != nil || a.Route != step.route {
			t.Errorf("after %q: route %q, %v; want %q", step.file, a.Route, err, step.route)
		}
	}
}
