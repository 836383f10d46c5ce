package servercmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

func backupList(a *cli.App) *cobra.Command {
	var f repoFlags
	var account accountFlags
	var messages bool
	c := &cobra.Command{
		Use:   "list [BACKUP]",
		Short: "List the backups, or an account's mail in one",
		Long: `List the backups in a repository, oldest first. MAIL is the size of the messages in a
backup, WRITTEN is what it added to the repository, and KEY names its encryption key.
PROBLEM shows only what is known without reading the mail. To find damage, run
"bsmtpd backup verify".

With --account, list that account's folders in BACKUP (default: latest). Add --folder for
the messages in one folder, or --messages for all. The names and IDs are those that
"bsmtpd backup restore" accepts. This needs a running server, and is recorded in the audit
log. The account's user mailboxes are not included; to list one, give its address to
--account.`,
		Example: `  bsmtpd backup list
  bsmtpd backup list --repo /mnt/backup/bsmtpd
  bsmtpd backup list 20261123 --account jansen
  bsmtpd backup list --account jansen --messages | grep -i invoice`,
		Args: cli.OptionalArgs("BACKUP"),
		RunE: backupRunE(a, "interrupted", func(c *cobra.Command, args []string) error {
			selection, err := account.parse(c, args, "messages")
			switch {
			case err != nil:
				return err
			case selection.Login != "":
				return listBackupContents(c.Context(), a, &f, wire.ListBackupContents{BackupAccount: selection, Messages: messages || selection.Folder != ""})
			case len(args) > 0:
				return cli.Usagef("to list the contents of a backup, add --account LOGIN; to name a repository, use --repo")
			}
			return listBackups(c.Context(), a, &f)
		}),
	}
	f.addTo(c, a)
	account.addTo(c, "list this account's folders in the backup", "list the messages in this folder")
	c.Flags().BoolVar(&messages, "messages", false, "list the messages in all of the account's folders")
	return c
}

// accountFlags holds the flags that select an account and a folder in a backup.
type accountFlags struct{ login, folder string }

func (f *accountFlags) addTo(c *cobra.Command, accountHelp, folderHelp string) {
	c.Flags().StringVar(&f.login, "account", "", accountHelp)
	c.Flags().StringVar(&f.folder, "folder", "", folderHelp)
}

// parse returns the selection, whose Login is empty without --account. dependent names the command's other flags that
// require --account.
func (f *accountFlags) parse(c *cobra.Command, args []string, dependent ...string) (s wire.BackupAccount, err error) {
	if err := cli.RejectEmptyFlags(c, dependent...); err != nil {
		return s, err
	}
	if len(args) > 0 {
		s.Backup = args[0]
	}
	if f.login == "" {
		for _, name := range append(dependent, "folder") {
			if c.Flags().Changed(name) {
				return s, cli.Usagef("--%s requires --account LOGIN", name)
			}
		}
		return s, nil
	}
	if s.Folder, s.Login = f.folder, mail.Login(f.login); !strings.Contains(f.login, "@") { // the server parses a mailbox's address
		s.Login, err = cli.ParseLogin(f.login)
	}
	return s, err
}

func listBackups(ctx context.Context, a *cli.App, f *repoFlags) error {
	repo, err := f.open(ctx, a, false)
	if err != nil {
		return err
	}
	var list wire.BackupList
	if repo != nil {
		list, err = repo.List(ctx)
	} else {
		list, err = listServerBackups(ctx, a)
	}
	if err != nil {
		return err
	}
	return cli.List[wire.Backup]{
		Columns: []string{"ID", "TIME", "CLUSTER", "NODE", ">MAIL", ">WRITTEN", "KEY", "PROBLEM", "HOST", "RESTORED FROM"},
		Row: func(t *output.Table, b wire.Backup) {
			problem := b.Damage
			if b.Foreign {
				problem = "made by another copy of the cluster"
			}
			if b.LostChunks > 0 {
				problem = "lacks " + output.Plural(b.LostChunks, "chunk") + " of message data"
			}
			t.Row(b.ID, output.Timestamp(b.At), b.Cluster, b.Node, a.Size(b.Bytes), a.Size(b.WrittenBytes), b.Key, problem, b.Host, b.RestoredFrom)
		},
		Empty: output.Sanitize(list.Repo) + " has no backups",
	}.PrintSlice(a, list.Backups)
}

func listServerBackups(ctx context.Context, a *cli.App) (wire.BackupList, error) {
	cl, err := a.Client()
	if err != nil {
		return wire.BackupList{}, err
	}
	list, err := cl.Backups(ctx)
	return list, suggestOffline(err)
}

func listBackupContents(ctx context.Context, a *cli.App, f *repoFlags, r wire.ListBackupContents) error {
	store, err := f.openForServer(ctx, a, false)
	if err != nil {
		return err
	}
	job, err := newServerJob(a, store)
	if err != nil {
		return err
	}
	r.BackupSource = job.source()
	list := func(ctx context.Context, on eventFunc) error { return job.client.BackupContents(ctx, r, on) }
	if r.Messages {
		return listBackupMessages(ctx, job, list)
	}
	last, err := job.run(ctx, list)
	if last.Contents == nil {
		return errOrNoResult(err)
	}
	return cli.List[wire.BackupFolder]{
		Columns: []string{"FOLDER", ">MESSAGES", ">SIZE"},
		Row:     func(t *output.Table, f wire.BackupFolder) { t.Row(f.Name, fmt.Sprint(f.Messages), a.Size(f.Bytes)) },
		Empty:   "the account has no folders in this backup",
	}.PrintSlice(a, last.Contents.Folders)
}

func listBackupMessages(ctx context.Context, job *serverJob, list func(context.Context, eventFunc) error) error {
	a := job.app
	return cli.List[wire.BackupMessage]{
		Columns: []string{"ID", "~FOLDER", "RECEIVED", ">SIZE", "~SENDER", "SUBJECT"},
		Row: func(t *output.Table, m wire.BackupMessage) {
			t.Row(m.ID, m.Folder, output.Timestamp(m.At), a.Size(m.Bytes), string(m.From), m.Subject)
		},
		Empty: "there are no such messages in this backup",
	}.Print(a, func(yield func(wire.BackupMessage, error) bool) {
		stopped := false
		job.onResult = func(e wire.BackupEvent) error {
			for i := 0; e.Contents != nil && i < len(e.Contents.Messages); i++ {
				if stopped = !yield(e.Contents.Messages[i], nil); stopped {
					return context.Canceled
				}
			}
			return nil
		}
		if _, err := job.run(ctx, list); err != nil && !stopped {
			yield(wire.BackupMessage{}, err)
		}
	})
}
