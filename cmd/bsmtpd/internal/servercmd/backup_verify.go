package servercmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/node"
)

func backupVerify(a *cli.App) *cobra.Command {
	var f repoFlags
	c := &cobra.Command{
		Use:   "verify [BACKUP...]",
		Short: "Check that backups can be restored",
		Long: `Read all data of the named backups, or of all backups. Report each missing or damaged
file, and the messages that a restore would lack. The next backup writes those messages
again if the server still has them.

Encrypted backups need their key. With --repo, it comes from --config, or else the running
server decrypts them.

The exit code is 1 if there is any problem.`,
		Example: `  bsmtpd backup verify
  bsmtpd backup verify latest --repo /mnt/backup/bsmtpd --config /etc/bsmtpd/bsmtpd.yaml`,
		RunE: backupRunE(a, "interrupted; the backups were not verified", func(c *cobra.Command, args []string) error {
			result, err := verifyBackups(c.Context(), a, &f, args)
			if clearProgress(a); err != nil {
				return err
			}
			return printBackupsVerified(a, result)
		}),
	}
	f.addTo(c, a)
	return c
}

func verifyBackups(ctx context.Context, a *cli.App, f *repoFlags, ids []string) (result wire.BackupsVerified, err error) {
	repo, err := f.open(ctx, a, false)
	if err != nil {
		return result, err
	}
	job, err := newServerJob(a, nil)
	if err != nil {
		return result, err
	}
	if repo != nil {
		if !repo.needsServerKey(ctx, job) {
			if err := node.UnlockRepo(a.Host, repo.conf.Node, &repo.Repo); err != nil {
				return result, err
			}
			defer repo.notifyServer(ctx, a)
			return repo.Verify(ctx, ids)
		}
		job.store = repo.Store
	}
	last, err := job.run(ctx, func(ctx context.Context, on eventFunc) error {
		return job.client.VerifyBackups(ctx, wire.VerifyBackups{BackupSource: job.source(), Backups: ids}, on)
	})
	if last.Verified == nil {
		return result, errOrNoResult(suggestOffline(err))
	}
	return *last.Verified, nil
}

// needsServerKey reports whether the repository has encrypted backups, and only the running server has a key.
func (r *localRepo) needsServerKey(ctx context.Context, job *serverJob) bool {
	if e := r.conf.Node.Encryption; e.KeyFile != "" || e.KeyCommand != "" {
		return false
	}
	list, err := r.List(ctx)
	if err != nil || !slices.ContainsFunc(list.Backups, func(b wire.Backup) bool { return b.Encrypted }) {
		return false
	}
	status, err := job.client.Status(ctx)
	return err == nil && status.Encryption != nil && status.Encryption.On
}

func printBackupsVerified(a *cli.App, r wire.BackupsVerified) (err error) {
	if a.JSON() {
		err = a.PrintJSON(r)
	} else {
		err = printVerifyTable(a, r)
	}
	if err != nil {
		return err
	}
	a.Warn(r.Warnings...)
	if !r.OK {
		bad := len(slices.DeleteFunc(slices.Clone(r.Backups), func(b wire.VerifiedBackup) bool { return b.OK }))
		err := fmt.Errorf("%s has problems that affect %d of %s", r.Repo, bad, output.Plural(len(r.Backups), "backup"))
		if len(r.Problems) > 0 {
			return fmt.Errorf("%w\ncheck its storage; unless the newest backup is OK, make a new one, which includes all mail that the server still has", err)
		}
		return err
	}
	if a.JSON() || a.CSV() {
		return nil
	}
	_, err = fmt.Fprintf(a.Out, "%s verified: %s in %s\n", output.Plural(len(r.Backups), "backup"), output.Size(r.Bytes), output.Plural(r.Packs, "pack"))
	return err
}

func printVerifyTable(a *cli.App, r wire.BackupsVerified) error {
	t := a.Table("BACKUP", "TIME", "RESULT").WithNotes()
	for _, b := range r.Backups {
		result := "OK"
		if !b.OK {
			result = "BAD"
		}
		t.Row(b.ID, output.Timestamp(b.At), result)
		t.Note("error", b.Error)
		for _, m := range b.Messages {
			t.Note("lost", describeUnavailable(m))
		}
		if b.MoreMessages > 0 {
			t.Note("lost", fmt.Sprintf("and %d more", b.MoreMessages))
		}
	}
	if err := t.Flush(); err != nil {
		return err
	}
	for _, p := range r.Problems {
		a.Note("%s: %s", output.Sanitize(p.Object), output.Sanitize(p.Reason))
	}
	return nil
}

// describeUnavailable names a message that cannot be restored.
func describeUnavailable(m wire.UnavailableMessage) string {
	parts := []string{"message " + m.ID}
	switch {
	case m.Login != "":
		parts = append(parts, "account "+string(m.Login))
	case m.Queue != "" && m.Folder == "":
		parts = append(parts, "queue "+m.Queue)
	}
	if m.Folder != "" {
		parts = append(parts, "folder "+m.Folder)
	}
	if m.Reason != "" {
		return strings.Join(parts, ", ") + ": " + m.Reason
	}
	return strings.Join(parts, ", ")
}
