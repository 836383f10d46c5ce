package servercmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// ObjectJobCommands returns the subcommands of "bsmtpd objects" that run as backup jobs.
func ObjectJobCommands(a *cli.App) []*cobra.Command {
	return []*cobra.Command{objectsRepair(a), objectsVerify(a), objectsRestore(a)}
}

func objectsVerify(a *cli.App) *cobra.Command {
	var r wire.VerifyObjects
	c := &cobra.Command{
		Use:   "verify",
		Short: "Find missing or corrupt objects and the affected messages",
		Long: `Read all mail in the object store, and list each missing or corrupt object with the
messages that it affects. "bsmtpd status" then warns until the damage is repaired. The
warning for an object that is readable again is cleared. Mail keeps flowing.

With --quick, compare a listing of the store with the expected sizes, and read only the
objects that differ or are known to be damaged. This misses other corruption.

The exit code is 1 if there is damage, or if the store cannot be read.`,
		Example: `  bsmtpd objects verify --quick
  bsmtpd objects verify -o json`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			job, err := newServerJob(a, nil)
			if err != nil {
				return err
			}
			last, err := job.run(c.Context(), func(ctx context.Context, on eventFunc) error { return job.client.VerifyObjects(ctx, r, on) })
			switch {
			case last.ObjectsVerified != nil:
				return printObjectsVerified(a, last.ObjectsVerified, r.Quick)
			case c.Context().Err() != nil:
				return errors.New("interrupted; not all objects were verified")
			}
			return errOrNoResult(err)
		},
	}
	c.Flags().BoolVar(&r.Quick, "quick", false, "check only that each object exists and has the right size")
	return c
}

func printObjectsVerified(a *cli.App, r *wire.ObjectsVerified, quick bool) error {
	if r.Cleared > 0 {
		a.Note("readable again: %s", output.Plural(r.Cleared, "object"))
	}
	switch objects := output.Plural(r.Objects, "object"); {
	case r.OK && quick:
		return a.PrintResult(r, "%s checked by listing: none is missing", objects)
	case r.OK:
		return a.PrintResult(r, "%s verified: %s read, no damage", objects, output.Size(r.ReadBytes))
	}
	var err error
	if a.JSON() {
		err = a.PrintJSON(r)
	} else {
		err = printDamagedObjects(a, r)
	}
	return errors.Join(err, fmt.Errorf(`%s; run "bsmtpd objects repair"`, describeObjectDamage(r)))
}

func describeObjectDamage(r *wire.ObjectsVerified) string {
	return fmt.Sprintf("damage in %d of %s affects %s", len(r.Damaged)+r.MoreDamaged, output.Plural(r.Objects, "object"), output.Plural(r.Messages, "message"))
}

// printDamagedObjects prints one row for each affected message.
func printDamagedObjects(a *cli.App, r *wire.ObjectsVerified) error {
	t := a.Table("MESSAGE", "QUEUE", "FOLDER", "OBJECT", "PROBLEM")
	for _, o := range r.Damaged {
		problem := o.Cause
		if len(o.Messages) == 0 {
			t.Row("", "", "", o.Object, problem)
		}
		for _, m := range o.Messages {
			if m.Reason != "" {
				m.Folder = "(" + m.Reason + ")"
			}
			t.Row(m.ID, m.Queue, m.Folder, o.Object, problem)
		}
	}
	err := t.Flush()
	if r.MoreMessages > 0 {
		a.Note("about %d more messages are not listed", r.MoreMessages)
	}
	return err
}

func objectsRepair(a *cli.App) *cobra.Command {
	var f repoFlags
	var r wire.RepairObjects
	var yes bool
	c := &cobra.Command{
		Use:   "repair",
		Short: "Recover from missing or corrupt objects, or from a lost store",
		Long: `Write the store's marker again if it is lost, read all mail in the store, and restore the
unreadable mail from the backups, if there are any. Restored messages keep their IDs, folders
and flags. Mail keeps flowing. It is safe to interrupt and to repeat the command.

The messages that no backup has are listed. They stay in their queues and folders, and are
readable again if the provider recovers their objects. "bsmtpd status" warns until then, or
until --remove-lost has moved them to the trash. That flag removes nothing if a backup
cannot be searched; if the backups are lost, name an empty directory with --repo.

The exit code is 0 if the store works afterward, even if mail is lost, but 1 if --remove-lost
has left the mail of an account that is being moved. The command changes nothing in a store
that is unreachable, at another location, or owned by another cluster.`,
		Example: `  bsmtpd objects repair
  bsmtpd objects repair --repo /mnt/backup/bsmtpd
  bsmtpd objects repair --remove-lost`,
		Args: cli.ExactArgs(),
		RunE: backupRunE(a, "interrupted; it is safe to run the repair again", func(c *cobra.Command, _ []string) error {
			if err := a.ConfirmDestruction(yes || !r.RemoveLost, "the unreadable messages that no backup has, once they leave the trash"); err != nil {
				return err
			}
			store, err := f.openForServer(c.Context(), a, false)
			if err != nil {
				return err
			}
			job, err := newServerJob(a, store)
			if err != nil {
				return err
			}
			r.BackupSource = job.source()
			last, err := job.run(c.Context(), func(ctx context.Context, on eventFunc) error { return job.client.RepairObjects(ctx, r, on) })
			if last.ObjectsRestored == nil {
				return errOrNoResult(err)
			}
			return printObjectsRepaired(a, last.ObjectsRestored, err)
		}),
	}
	f.addTo(c, a)
	c.Flags().BoolVar(&r.Quick, "quick", false, "read only the objects that are missing, have the wrong size or are known to be corrupt")
	c.Flags().BoolVar(&r.NewStore, "new-store", false, "use the configured empty bucket or prefix in place of a lost store")
	c.Flags().BoolVar(&r.RemoveLost, "remove-lost", false, "move the messages that no backup has to the trash")
	cli.AddYesFlag(c, &yes)
	return c
}

// printObjectsRepaired prints the result of a repair that has ended with jobErr, and the next step.
func printObjectsRepaired(a *cli.App, r *wire.ObjectsRestored, jobErr error) error {
	err := errors.Join(jobErr, printObjectsRestored(a, r, "the store works, and no message needs a damaged object"))
	if r.Removed > 0 {
		a.Note("moved %s to the trash; notify the customers", output.Plural(r.Removed, "lost message"))
	}
	if err == nil && !r.Complete {
		a.Note(`the store works, but no backup has the listed mail: %s; try another repository with --repo, `+
			`or if the provider cannot recover the objects, run "bsmtpd objects repair --remove-lost"`, describeObjectDamage(&r.Remaining))
	}
	return err
}

func objectsRestore(a *cli.App) *cobra.Command {
	var f repoFlags
	var r wire.RestoreObjects
	c := &cobra.Command{
		Use:   "restore [BACKUP]",
		Short: "Restore the mail in missing or corrupt objects from backups",
		Long: `Restore the unreadable mail in the objects that are missing or known to be corrupt. This is
one step of "bsmtpd objects repair". The messages keep their IDs, folders and flags, and are
uploaded again later. It is safe to repeat the command.

The command searches all backups in the repository, newest first, or only BACKUP. It lists
the messages that no backup has, and then exits with 1.

With --all, copy all mail that is in the store from the backups to the nodes. Use this
only if the whole store is permanently lost; it is refused while the store is readable.`,
		Example: `  bsmtpd objects restore
  bsmtpd objects restore --repo /mnt/backup/bsmtpd`,
		Args: cli.OptionalArgs("BACKUP"),
		RunE: backupRunE(a, "interrupted; it is safe to run the restore again", func(c *cobra.Command, args []string) error {
			store, err := f.openForServer(c.Context(), a, false)
			if err != nil {
				return err
			}
			job, err := newServerJob(a, store)
			if err != nil {
				return err
			}
			if r.BackupSource = job.source(); len(args) > 0 {
				r.Backup = strings.TrimSpace(args[0])
			}
			last, err := job.run(c.Context(), func(ctx context.Context, on eventFunc) error { return job.client.RestoreObjects(ctx, r, on) })
			if last.ObjectsRestored == nil {
				return errOrNoResult(err)
			}
			if err = errors.Join(err, printObjectsRestored(a, last.ObjectsRestored, `no object is missing or known to be corrupt; "bsmtpd objects verify" reads them all`)); err != nil || last.ObjectsRestored.Complete {
				return err
			}
			return fmt.Errorf("no backup has the listed mail: %s; try another repository, or remove the messages", describeObjectDamage(&last.ObjectsRestored.Remaining))
		}),
	}
	f.addTo(c, a)
	c.Flags().BoolVar(&r.All, "all", false, "restore all mail that is in the store, because the store is lost")
	return c
}

// printObjectsRestored prints the result of a restore or repair. intact is the text for a store without damage.
func printObjectsRestored(a *cli.App, r *wire.ObjectsRestored, intact string) error {
	a.Warn(r.Warnings...)
	text := "nothing was restored"
	switch {
	case r.Chunks > 0:
		text = fmt.Sprintf("restored %s of mail from backup %s; %s repaired", output.Size(r.Bytes), output.Sanitize(strings.Join(r.Backups, ", ")), output.Plural(r.Objects, "object"))
	case r.Complete && len(r.Remaining.Damaged) == 0:
		text = intact
	}
	if err := a.PrintResult(r, "%s", text); err != nil || a.JSON() || len(r.Remaining.Damaged) == 0 {
		return err
	}
	return printDamagedObjects(a, &r.Remaining)
}
