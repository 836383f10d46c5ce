package servercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host/objstore"
	"bsmtpd/node"
	"bsmtpd/node/backup"
	"bsmtpd/node/config"
)

// BackupCommand returns the "bsmtpd backup" command.
func BackupCommand(a *cli.App) *cobra.Command {
	return cli.Group("backup", "Create, verify, restore and prune incremental backups",
		`Backups are stored in a repository: a directory, or a prefix in an S3 bucket. Each backup
is complete, but writes only the mail that the repository lacks.

By default, the commands use the server's repository, which is the setting backup.repo.
With --repo, they use another one, with your own file permissions and S3 credentials
(AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY). With --repo or --config, list, verify, prune
and a full restore need no running server.

BACKUP is an ID from "bsmtpd backup list", the unique start of one, a date such as
2026-11-23, or "latest".`,
		backupCreate(a), backupList(a), backupVerify(a), backupRestore(a), backupPrune(a))
}

// repoFlags holds the flags that select a repository.
type repoFlags struct {
	offlineFlags
	repo string
}

func (f *repoFlags) addTo(c *cobra.Command, a *cli.App) {
	f.offlineFlags.addTo(c, a)
	c.Flags().StringVar(&f.repo, "repo", "", "repository: a directory, s3://BUCKET/PREFIX or https://HOST/BUCKET/PREFIX (default: the setting backup.repo)")
}

// rejectEmpty returns an error if an argument or one of the flags is empty, as with an unset shell variable. The
// command would otherwise act on its default.
func rejectEmpty(c *cobra.Command, args []string, flags ...string) error {
	if err := cli.RejectEmptyFlags(c, flags...); err != nil {
		return err
	}
	for _, arg := range args {
		switch {
		case strings.TrimSpace(arg) == "":
			return cli.Usagef("the argument BACKUP is empty; specify an ID from \"bsmtpd backup list\"")
		case strings.Contains(arg, "/") || arg == "-":
			return cli.Usagef("%s is not a backup ID; name a repository with --repo, or restore a backup file with \"bsmtpd cluster restore\"", arg)
		}
	}
	return nil
}

// localRepo is a repository that this process has opened.
type localRepo struct {
	backup.Repo
	dataDir  string
	conf     *config.Config
	readOnly bool // the data directory is a test copy
}

// relistTimeout limits the wait for a server to list its repository.
const relistTimeout = 10 * time.Second

// notifyServer makes a running server list its own repository and this one, so that its status shows what this process
// has changed or found there. A failure does not affect the command.
func (r *localRepo) notifyServer(ctx context.Context, a *cli.App) {
	ctx, cancel := context.WithTimeout(ctx, relistTimeout)
	defer cancel()
	job, err := newServerJob(a, objstore.ReadOnly(r.Store))
	if err != nil {
		return
	}
	job.run(ctx, func(ctx context.Context, on eventFunc) error {
		return job.client.PruneBackups(ctx, wire.PruneBackups{BackupSource: job.source(), DryRun: true}, on)
	})
	job.client.Backups(ctx)
}

// open opens the repository in --repo, or else the one in the local configuration. It returns nil if neither names
// one, and the server's repository is to be used.
func (f *repoFlags) open(ctx context.Context, a *cli.App, mayInit bool) (*localRepo, error) {
	if f.repo == "" && a.IsRemote() {
		return nil, nil
	}
	conf, err := f.loadServerConfig(a)
	if err != nil || f.repo == "" && conf.Backup.Repo == "" {
		return nil, err
	}
	return f.openWith(ctx, a, conf, mayInit)
}

// hasConfigFlag reports whether --config names a file other than the default.
func (f *repoFlags) hasConfigFlag(a *cli.App) bool { return f.file != a.Getenv("BSMTPD_CONFIG") }

// loadServerConfig loads the configuration. If --config is given, it selects the local server that has that
// configuration.
func (f *repoFlags) loadServerConfig(a *cli.App) (*config.Config, error) {
	conf, err := f.loadConfig(a)
	if err == nil && f.hasConfigFlag(a) && !a.IsRemote() {
		a.DataDir = conf.Node.DataDir
	}
	return conf, err
}

func (f *repoFlags) openWith(ctx context.Context, a *cli.App, conf *config.Config, mayInit bool) (*localRepo, error) {
	dataDir := conf.Node.DataDir
	if f.file == "" && dataDir == config.Default().Node.DataDir {
		dataDir = a.DefaultDataDir()
	}
	l := backup.Location{Repo: f.repo, S3: conf.Backup.S3, Getenv: a.Getenv, MayInit: mayInit,
		Mail: backup.MailDisk{Dir: dataDir, MinFree: func() int64 { return int64(conf.Node.LowSpace.SoftBytes) }}}
	l.Repo = cmp.Or(l.Repo, conf.Backup.Repo)
	store, err := backup.OpenStore(ctx, a.Host, l)
	if err != nil {
		return nil, err
	}
	readOnly := !mayInit && !a.IsRemote() && node.IsTestCopy(a.Host, dataDir) // the server checks the target of a backup
	if readOnly {
		store = objstore.ReadOnly(store)
	}
	repo := backup.Repo{Host: a.Host, Store: store, Progress: backupProgress(a)}
	if !a.IsRemote() {
		repo.Cluster = node.ClusterID(a.Host, dataDir)
	}
	return &localRepo{Repo: repo, conf: conf, dataDir: dataDir, readOnly: readOnly}, nil
}

// openForServer returns the store that this process must serve to the server's job, or nil if the job is to use the
// server's repository.
func (f *repoFlags) openForServer(ctx context.Context, a *cli.App, writable bool) (_ objstore.Store, err error) {
	if f.repo == "" && len(f.overrides) > 0 {
		return nil, cli.Usagef("--set does not change the running server's settings; use it together with --repo")
	}
	if f.repo == "" {
		if f.hasConfigFlag(a) {
			_, err = f.loadServerConfig(a)
		}
		return nil, err
	}
	repo, err := f.open(ctx, a, writable)
	switch {
	case err != nil:
		return nil, err
	case writable:
		return repo.Store, nil
	}
	return objstore.ReadOnly(repo.Store), nil
}

// backupRunE returns a command's run function. It erases the progress line, and replaces the error of an interrupted
// command with the text interrupted.
func backupRunE(a *cli.App, interrupted string, run cli.RunFunc) cli.RunFunc {
	return func(c *cobra.Command, args []string) error {
		err := rejectEmpty(c, args, "repo")
		if err == nil {
			err = run(c, args)
			clearProgress(a)
		}
		if err != nil && c.Context().Err() != nil {
			return errors.New(interrupted)
		}
		return err
	}
}

// backupProgress returns a function that displays a job's progress on a terminal.
func backupProgress(a *cli.App) func(wire.BackupProgress) {
	if !output.IsTerminal(a.Err) {
		return func(wire.BackupProgress) {}
	}
	var last time.Time
	return func(p wire.BackupProgress) {
		if time.Since(last) < 2*output.MeterInterval {
			return
		}
		last = time.Now()
		text := output.Sanitize(p.Phase)
		if p.Bytes > 0 || p.TotalBytes > 0 {
			text += ": " + output.Size(p.Bytes)
		}
		if p.TotalBytes > 0 {
			text += fmt.Sprintf(" of %s, %d %%", output.Size(p.TotalBytes), min(100, p.Bytes*100/p.TotalBytes))
		}
		fmt.Fprint(a.Err, "\r\x1b[K"+text)
	}
}

func formatSeconds(s float64) string { return output.Duration(time.Duration(s * float64(time.Second))) }

func backupCreate(a *cli.App) *cobra.Command {
	var f repoFlags
	c := &cobra.Command{
		Use:   "create",
		Short: "Back up a running server or cluster",
		Long: `Make a point-in-time backup of all accounts, settings, queues and messages. Mail flow is
not interrupted. An empty location becomes a repository. The directory in --repo is created
if its parent exists.

If the node uses encryption at rest, it encrypts the backup with its key. This command
needs no key, but a restore does.

The exit code is 1 if the backup fails, or lacks data that the node could not read.`,
		Example: `  bsmtpd backup create
  bsmtpd backup create --repo /mnt/backup/bsmtpd
  bsmtpd backup create --repo https://s3.example.net/backups/bsmtpd`,
		Args: cli.ExactArgs(),
		RunE: backupRunE(a, "interrupted; earlier backups are not affected", func(c *cobra.Command, _ []string) error {
			store, err := f.openForServer(c.Context(), a, true)
			if err != nil {
				return err
			}
			job, err := newServerJob(a, store)
			if err != nil {
				return err
			}
			printBackupKey(c.Context(), a, job.client)
			last, err := job.run(c.Context(), func(ctx context.Context, on eventFunc) error {
				return job.client.CreateBackup(ctx, wire.CreateBackup{BackupSource: job.source()}, on)
			})
			if last.Created == nil {
				return errOrNoResult(err)
			}
			return printBackupCreated(a, last.Created)
		}),
	}
	f.addTo(c, a)
	return c
}

func printBackupCreated(a *cli.App, b *wire.BackupCreated) error {
	kind := "incremental"
	if b.Parent == "" {
		kind = "full"
	}
	if b.Encrypted {
		kind += ", encrypted"
	}
	if err := a.PrintResult(b, "created backup %s in %s (%s): %s of mail, %s written, in %s", output.Sanitize(b.ID), output.Sanitize(b.Repo), kind,
		output.Size(b.Bytes), output.Size(b.WrittenBytes), formatSeconds(b.Seconds)); err != nil {
		return err
	}
	a.Warn(b.Warnings...)
	return lostChunksError(node.BackupInfo{Node: b.Node, LostChunks: uint64(b.LostChunks)})
}
