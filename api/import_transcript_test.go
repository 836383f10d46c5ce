package api

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
)

// TestImportTranscript runs the steps in testdata/imports.txt, which are separated by blank lines. A step is a line
// "OPERATION FORMAT [dry-run]" and a file to import. The lines that start with "> " are its output and audit records.
func TestImportTranscript(t *testing.T) {
	const path = "testdata/imports.txt"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	fx := newFixture(t)
	var steps []string
	var audited uint64
	for want := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n\n") {
		input, _, _ := strings.Cut(want, "\n> ")
		var out strings.Builder
		err := fx.runImportStep(&out, input)
		for rec := range fx.Directory().Audit(audited, &err) {
			fmt.Fprintln(&out, "audit:", rec.Action, rec.Object, rec.After)
			audited = rec.Seq
		}
		if err != nil {
			t.Fatalf("%s: %v", input, err)
		}
		got := input + strings.ReplaceAll("\n"+strings.TrimSpace(out.String()), "\n", "\n> ")
		if got != want && !*update {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		steps = append(steps, got)
	}
	if *update {
		if err := os.WriteFile(path, []byte(strings.Join(steps, "\n\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func (fx *fixture) runImportStep(out io.Writer, step string) error {
	line, file, _ := strings.Cut(step, "\n")
	line, dryRun := strings.CutSuffix(line, " dry-run")
	operation, format, _ := strings.Cut(line, " ")
	if operation == "export" {
		return fx.admin.ExportAccountsWith(fx.ctx(), out, format, client.ExportOptions{Mailboxes: true, Passwords: true})
	}
	upload := map[string]importFunc{
		"accounts": (*client.Client).UpdateAccounts,
		"replace":  (*client.Client).ImportAccounts,
		"domains":  (*client.Client).UpdateDomains,
	}[operation]
	var changes []wire.Change
	last, err := upload(fx.admin, fx.ctx(), strings.NewReader(file), format, "f", dryRun, func(p wire.Progress) {
		for _, text := range p.Errors {
			fmt.Fprintln(out, text)
		}
		changes = append(changes, p.Changes...)
	})
	for _, c := range changes {
		fmt.Fprintf(out, "%s new=%t %q\n", c.Object, c.New, c.Fields)
	}
	fmt.Fprintf(out, "%d seen, %d created, %d unchanged, %d failed, %d domains, note %q\n",
		last.Seen, last.Created, last.Unchanged, last.Failed, last.Domains, last.NoEffect)
	return err
}
