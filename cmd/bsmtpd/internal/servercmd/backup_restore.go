package servercmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
	"bsmtpd/node"
	"bsmtpd/node/backup"
	"bsmtpd/node/config"
)

const (
	suspendDeliveryHelp = `start with all delivery suspended, until "bsmtpd delivery resume all"`
	testCopyHelp        = "make a test copy, which accepts no mail, sends nothing and changes nothing outside its data directory"
)

func backupRestore(a *cli.App) *cobra.Command {
	var f repoFlags
	var account accountFlags
	var partial wire.RestoreAccount
	var full backup.RestoreOptions
	var toObjects bool
	c := &cobra.Command{
		Use:   "restore [BACKUP]",
		Short: "Restore an account, folder or message, or a whole server",
		Long: `Restore from BACKUP, by default the latest one.

With --account, add what that account is missing to the running cluster. Nothing is
overwritten, so it is safe to repeat the command. Mail that was queued is restored on hold.
A removed account is recreated, but the restore is refused if its login now belongs to
another customer. The exit code is 1 if a message or mailbox could not be restored.

An account is restored with its users' mailboxes. To restore one of those alone, even if it
has been removed or purged, give its address or user name to --account.

Without --account, create the data directory of a new single-node cluster. The directory
must be new or empty. An encrypted backup needs its key in node.encryption. Never run
nodes of the old cluster alongside the new one, because both would deliver the same mail.
For a restore drill, add --test. The result is safe to run with the live configuration, and
can never become a live server.

A full restore puts all mail on the disk, and leaves the old cluster's object store alone.
If the mail does not fit, set objects.prefix to an unused prefix and add --objects.`,
		Example: `  bsmtpd backup restore --account jansen --dry-run
  bsmtpd backup restore 20261123 --account jansen --folder Invoices
  bsmtpd backup restore --account anna@school.example
  bsmtpd backup restore --config /etc/bsmtpd/bsmtpd.yaml --suspend-delivery
  bsmtpd backup restore --config /etc/bsmtpd/bsmtpd.yaml --data /srv/drill --test`,
		Args: cli.OptionalArgs("BACKUP"),
		RunE: backupRunE(a, "interrupted; it is safe to run the restore again", func(c *cobra.Command, args []string) (err error) {
			if partial.BackupAccount, err = account.parse(c, args, "message", "dry-run"); err != nil {
				return err
			}
			if err := rejectBackupFile(a, partial.Backup); err != nil {
				return err
			}
			if partial.Login == "" {
				full.Backup = partial.Backup
				return restoreServer(c.Context(), a, &f, full, toObjects)
			}
			if full.SuspendDelivery || full.TestCopy || full.AllowDamaged || toObjects {
				return cli.Usagef("--suspend-delivery, --test, --allow-damaged and --objects apply only to a full restore, without --account")
			}
			return restoreAccount(c.Context(), a, &f, partial)
		}),
	}
	f.addTo(c, a)
	account.addTo(c, "restore only this account or mailbox address, into the running cluster", "restore only this folder and its subfolders")
	flags := c.Flags()
	flags.StringSliceVar(&partial.Messages, "message", nil, "restore only the message with this ID (repeatable)")
	flags.BoolVar(&partial.DryRun, "dry-run", false, "with --account, show what would be restored")
	flags.BoolVar(&full.SuspendDelivery, "suspend-delivery", false, "after a full restore, "+suspendDeliveryHelp)
	flags.BoolVar(&full.TestCopy, "test", false, "in a full restore, "+testCopyHelp)
	flags.BoolVar(&full.AllowDamaged, "allow-damaged", false, "complete a full restore even if some messages are missing from the repository")
	flags.BoolVar(&toObjects, "objects", false, "in a full restore, write the message bodies to the configured object store, and enable it")
	return c
}

// rejectBackupFile returns an error if the argument BACKUP names a file in the working directory.
func rejectBackupFile(a *cli.App, name string) error {
	if info, err := a.Host.FS.Stat(name); name != "" && name != wire.LatestBackup && err == nil && !info.IsDir() {
		return cli.Usagef("%s is a file, not a backup ID; restore a backup file with \"bsmtpd cluster restore\"", name)
	}
	return nil
}

func restoreAccount(ctx context.Context, a *cli.App, f *repoFlags, r wire.RestoreAccount) error {
	if r.Folder != "" && len(r.Messages) > 0 {
		return cli.Usagef("use either --folder or --message")
	}
	for i, id := range r.Messages {
		r.Messages[i] = strings.TrimSpace(id)
		if _, err := mail.ParseID(r.Messages[i]); err != nil {
			return cli.Usagef("--message: %v; see \"bsmtpd backup list --account %s --messages\"", err, r.Login)
		}
	}
	store, err := f.openForServer(ctx, a, false)
	if err != nil {
		return err
	}
	job, err := newServerJob(a, store)
	if err != nil {
		return err
	}
	r.BackupSource = job.source()
	last, err := job.run(ctx, func(ctx context.Context, on eventFunc) error { return job.client.RestoreAccount(ctx, r, on) })
	if last.Restored == nil {
		return errOrNoResult(err)
	}
	if err = errors.Join(err, printAccountRestored(a, last.Restored)); err != nil || last.Restored.Complete {
		return err
	}
	if n := last.Restored.FailedMailboxes; n > 0 {
		return fmt.Errorf("the restore is incomplete: %d of the account's mailboxes could not be restored", n)
	}
	if last.Restored.OverQuota+last.Restored.Damaged == 0 {
		return errors.New("the restore is incomplete; its notes say why")
	}
	return fmt.Errorf("the restore is incomplete: %d over the quota, %d damaged", last.Restored.OverQuota, last.Restored.Damaged)
}

func printAccountRestored(a *cli.App, r *wire.AccountRestored) error {
	verb := "restored"
	if r.DryRun {
		verb = "would restore"
	}
	var details []string
	add := func(n int, text string) {
		if n > 0 {
			details = append(details, text)
		}
	}
	if r.AccountCreated {
		details = append(details, "the removed account")
	}
	add(r.Domains, output.Plural(r.Domains, "domain"))
	add(r.Mailboxes, fmt.Sprintf("removed mailboxes (%d)", r.Mailboxes))
	add(r.Folders, output.Plural(r.Folders, "folder"))
	what := strings.Join(append(details, fmt.Sprintf("%s (%s)", output.Plural(r.Restored, "message"), output.Size(r.Bytes))), ", ")
	details = []string{fmt.Sprintf("%s from backup %s for %s: %s", verb, output.Sanitize(r.Backup), r.Login, what)}
	add(r.Held, fmt.Sprintf("%d on hold", r.Held))
	add(r.Quarantined, fmt.Sprintf("%d in quarantine", r.Quarantined))
	add(r.Present, fmt.Sprintf("%d already present", r.Present))
	add(r.Moved, fmt.Sprintf("%d of those in another folder", r.Moved))
	if err := a.PrintResult(r, "%s", strings.Join(details, "; ")); err != nil || a.JSON() {
		return err
	}
	for _, m := range r.Skipped {
		a.Note("not restored: %s", output.Sanitize(describeUnavailable(m)))
	}
	for _, note := range r.Notes {
		a.Note("%s", output.Sanitize(note))
	}
	return nil
}

// serverRestored is the JSON output of a full restore.
type serverRestored struct {
	ID                string                    `json:"id"`
	Data              string                    `json:"data"`
	Node              string                    `json:"node"`
	At                time.Time                 `json:"at"`
	Records           int64                     `json:"rows"`
	DeliverySuspended bool                      `json:"delivery_suspended"`
	TestCopy          bool                      `json:"test_copy,omitempty"`
	Lost              []wire.UnavailableMessage `json:"lost,omitempty"`
	MoreLost          int                       `json:"more_lost,omitempty"`
}

func restoreServer(ctx context.Context, a *cli.App, f *repoFlags, o backup.RestoreOptions, toObjects bool) error {
	if a.IsRemote() && f.file == "" {
		return cli.Usagef("a full restore creates a local data directory, so it needs --config or --data; to restore into the running server, add --account LOGIN")
	}
	if o.TestCopy && toObjects {
		return cli.Usagef("--test cannot be combined with --objects, because a test copy writes nothing outside its data directory; use a disk that holds all mail")
	}
	conf, err := f.loadConfig(a)
	if err != nil {
		return err
	}
	if f.repo == "" && conf.Backup.Repo == "" {
		return cli.Usagef("a full restore needs --repo, or a --config with backup.repo; to restore into the running server, add --account LOGIN")
	}
	repo, err := f.openWith(ctx, a, conf, false)
	if err != nil {
		return err
	}
	if o.Warn = func(text string) { a.Warn([]string{text}...) }; toObjects {
		if err := node.RestoreIntoObjects(ctx, a.Host, conf.Objects, a.Getenv, &o); err != nil {
			return err
		}
	}
	if err := createDataDirForUser(conf.Node); err != nil {
		return err
	}
	repo.Cluster = "" // the new cluster has no backups
	r, err := node.RestoreFromRepo(ctx, a.Host, conf.Node, repo.Repo, o)
	if clearProgress(a); err != nil {
		if node.ClusterID(a.Host, conf.Node.DataDir) != "" {
			return fmt.Errorf("%w\nto restore into the running server, add --account LOGIN", err)
		}
		return err
	}
	result := serverRestored{r.Backup.ID, conf.Node.DataDir, conf.Node.Name, r.Backup.At, r.Records, o.SuspendDelivery, o.TestCopy, r.Messages, r.MoreMessages}
	if err := a.PrintResult(result, "restored %s from backup %s of cluster %s taken at %s; %s",
		conf.Node.DataDir, output.Sanitize(r.Backup.ID), output.Sanitize(r.Backup.Cluster), output.Timestamp(r.Backup.At), f.startAdvice(a, o.TestCopy)); err != nil {
		return err
	}
	a.Warn(r.Warnings...)
	printRestoreNotes(a, o.SuspendDelivery, o.TestCopy)
	if !toObjects && !o.TestCopy {
		printObjectsNote(a, conf)
	}
	for _, m := range r.Messages {
		a.Note("lost: %s", output.Sanitize(describeUnavailable(m)))
	}
	if lost := len(r.Messages) + r.MoreMessages; lost > 0 {
		return fmt.Errorf("the server can start, but the data of %s is lost", output.Plural(lost, "message"))
	}
	return nil
}

// printObjectsNote explains that a restored cluster does not use the configured object store.
func printObjectsNote(a *cli.App, conf *config.Config) {
	if conf.Objects.IsSet() {
		a.Note("all mail is on the disk; to use object storage again, choose an unused objects.prefix and run \"bsmtpd objects enable\"")
	}
}

// startAdvice says how to start a restored node.
func (o *offlineFlags) startAdvice(a *cli.App, testCopy bool) string {
	if testCopy {
		return `start the test copy with "` + o.serveCommandLine(a) + `"`
	}
	return `start the node with "` + o.serveCommandLine(a) + `", then join any other nodes to it`
}

// printRestoreNotes prints what an operator must do after a full restore.
func printRestoreNotes(a *cli.App, suspended, testCopy bool) {
	if testCopy {
		a.Note("%s", wire.TestCopyNotice)
		return
	}
	a.Note("backups do not include mirror keys; each domain in \"bsmtpd mirror list\" needs a new password")
	a.Note("if you use a virus scanner, run \"bsmtpd queue rescan ALL\", because later virus findings are not in the backup")
	if suspended {
		a.Note("delivery is suspended; review and rescan the queues, then run \"bsmtpd delivery resume all\"")
	}
}
