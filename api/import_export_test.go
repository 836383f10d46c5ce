package api

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

func TestAFileOfAccountsIsImportedInBatches(t *testing.T) {
	tier.LongUnderRace(t)
	fx := newFixture(t)
	fx.addAccount("a0007")
	var file strings.Builder
	file.WriteString("login,addresses,quota,domains\n")
	const n = 1234
	for i := range n {
		fmt.Fprintf(&file, "a%04d,10.1.%d.%d,20MiB,a%04d.example b%04d.example=mail.b%04d.example:2525\n", i, i/256, i%256, i, i, i)
	}
	file.WriteString("bad login,,,\nx,,,provider.example\ny,10.2.0.0,,\nz,10.2.0.0,,\n")
	var progress []wire.Progress
	last, err := fx.admin.ImportAccounts(fx.ctx(), strings.NewReader(file.String()), "csv", "customers.csv", false, func(p wire.Progress) { progress = append(progress, p) })
	if err != nil {
		t.Fatal(err)
	}
	if last.Seen != n+4 || last.Done != n+1 || last.Created != n || last.Failed != 4 || !last.Final {
		t.Fatalf("%+v", last)
	}
	var errs []string
	for _, p := range progress {
		errs = append(errs, p.Errors...)
	}
	for _, want := range []string{`customers.csv:1236: login "bad login" contains invalid character`, "domain provider.example is a provider domain", "both are for address 10.2.0.0"} {
		if !strings.Contains(strings.Join(errs, "\n"), want) {
			t.Errorf("no %q in %q", want, errs)
		}
	}
	info, err := fx.admin.Account(fx.ctx(), "a1233")
	if err != nil || len(info.Domains) != 2 || info.Domains[1].Route != "mail.b1233.example:2525" || info.QuotaBytes != 20<<20 {
		t.Fatal(info, err)
	}

	// An export matches the import, so importing it changes nothing.
	for _, format := range []string{"csv", "jsonl"} {
		var out bytes.Buffer
		if err := fx.admin.ExportAccounts(fx.ctx(), &out, format); err != nil {
			t.Fatal(err)
		}
		again, err := fx.admin.ImportAccounts(fx.ctx(), &out, format, "", false, nil)
		if err != nil || again.Done != n+1 || again.Created != 0 || again.Failed != 0 {
			t.Fatalf("%s: %+v %v", format, again, err)
		}
		if info, _ := fx.admin.Account(fx.ctx(), "a1233"); info.Version != 1 {
			t.Fatalf("%s: version %d", format, info.Version)
		}
	}
}

func TestADryRunOfAnImportWritesNothing(t *testing.T) {
	fx := newFixture(t)
	last, err := fx.admin.ImportAccounts(fx.ctx(), strings.NewReader("login\njansen\nbad login\n"), "csv", "", true, nil)
	if err != nil || last.Done != 1 || last.Failed != 1 || !last.DryRun {
		t.Fatal(last, err)
	}
	_, err = fx.admin.Account(fx.ctx(), "jansen")
	wantKind(t, err, mail.NotFound, "jansen")
}

// failingNode is a node that loses its leader after some batches of accounts.
type failingNode struct {
	Node
	batches int
}

// ProposeCommand implements command.Proposer.
func (n *failingNode) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case directory.PutAccounts:
		return n.PutAccounts(ctx, cmd)
	}
	return n.Node.ProposeCommand(ctx, req)
}

func (n *failingNode) PutAccounts(ctx context.Context, c directory.PutAccounts) ([]directory.PutResult, error) {
	if n.batches--; n.batches < 0 {
		return nil, mail.Fail(mail.Unavailable, "no leader")
	}
	return command.Propose(ctx, n.Node, c)
}

// accountsFile returns a table with n accounts.
func accountsFile(n int) io.Reader {
	var file strings.Builder
	file.WriteString("login\n")
	for i := range n {
		fmt.Fprintf(&file, "a%d\n", i)
	}
	return strings.NewReader(file.String())
}

func TestAnImportShowsProgressBeforeItEnds(t *testing.T) {
	fx := newFixture(t)
	var progress []wire.Progress
	fx.must(fx.admin.UpdateAccounts(fx.ctx(), accountsFile(directory.MaxBatch+1), "csv", "", true, func(p wire.Progress) { progress = append(progress, p) }))
	// On a slow machine, a line without accounts comes first.
	first := progress[slices.IndexFunc(progress, func(p wire.Progress) bool { return p.Done > 0 })]
	if first.Final || first.Done != directory.MaxBatch {
		t.Fatalf("final %t after %d accounts", first.Final, first.Done)
	}
}

func TestAnImportThatTheNodeCannotCommitSaysHowFarItCame(t *testing.T) {
	fx := newFixture(t)
	fx.setDeps(func(d *Deps) { d.Node = &failingNode{Node: d.Node, batches: 1} })
	_, err := fx.admin.ImportAccounts(fx.ctx(), accountsFile(501), "csv", "", false, nil)
	wantKind(t, err, mail.Unavailable, "stopped after 500 accounts: no leader; it is safe to import the file again")
}

func TestAFileBeyondTheLimitIsCutOff(t *testing.T) {
	fx := newFixture(t)
	cfg := testConfig()
	cfg.MaxImport = 100
	if err := fx.server.SetConfig(cfg); err != nil {
		t.Fatal(err)
	}
	last, err := fx.admin.ImportAccounts(fx.ctx(), strings.NewReader("login\n"+strings.Repeat("a\n", 1000)), "csv", "", false, nil)
	if err != nil || last.Failed != 1 || last.Done != 0 {
		t.Fatal(last, err)
	}
	code, text := fx.rawAdmin("POST", wire.Prefix+"/import/accounts?format=csv", "login\n"+strings.Repeat("a\n", 1000))
	if code != 200 || !strings.Contains(text, "too large") {
		t.Fatal(code, text)
	}
	code, text = fx.rawAdmin("POST", wire.Prefix+"/import/accounts?format=xml", "")
	if code != 422 || !strings.Contains(text, "csv") {
		t.Fatal(code, text)
	}
}
