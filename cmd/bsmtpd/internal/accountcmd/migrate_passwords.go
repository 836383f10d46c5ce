package accountcmd

import (
	"bytes"
	"context"
	"fmt"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/migrate"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// migratePasswords imports the passwords of the plan's mailbox users from Dovecot's passwd-file. It reports each other
// line, and then fails.
func migratePasswords(ctx context.Context, a *cli.App, plan *migrate.Plan, server *migrate.Server, name string, dryRun bool) error {
	in, err := a.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	file := importSource{name: importName(name)}
	text, err := plan.TranslatePasswords(in, server, func(line int, reason string) {
		a.Note("bsmtpd: %s:%d: %s", file.name, line, output.Sanitize(reason))
		file.skipped++
	})
	if err != nil {
		return fmt.Errorf("%s: %w", file.name, err)
	}
	file.text, file.size = bytes.NewReader(text), int64(len(text))
	return uploadImport(ctx, a, passwordImport, file, dryRun)
}
