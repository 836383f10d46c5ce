package servercmd

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/host/objstore/s3"
	"bsmtpd/node"
)

func clusterBackup(a *cli.App) *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use:   "backup {FILE | -}",
		Short: "Create a consistent backup of a running cluster",
		Long: `Write a point-in-time backup of all accounts, settings, queues and messages to a file.
Mail flow is not interrupted. The file receives its final name only when it is complete.
It contains customers' mail and is readable only by you. For incremental backups, and to
restore single accounts, use "bsmtpd backup" instead.

If the node uses encryption at rest, the backup is compressed and encrypted with that
node's key, and cannot be restored without that key.

With "-", the backup is written to standard output and is complete only if the exit code
is 0.`,
		Example: `  bsmtpd cluster backup /backup/bsmtpd-$(date +%F)
  bsmtpd cluster backup - | zstd | ssh vault "cat > bsmtpd.zst"`,
		Args: cli.ExactArgs("FILE"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			printBackupKey(c.Context(), a, cl)
			if args[0] == "-" {
				if output.IsTerminal(a.RawOut) {
					return cli.Usagef("cannot write a backup to a terminal; specify a file or pipe the output")
				}
				a.Out.Flush()
				_, err := cl.Backup(c.Context(), a.RawOut, copyProgress(a, "backup"))
				clearProgress(a)
				return err
			}
			return backupToFile(c.Context(), a, cl, args[0], force)
		}),
	}
	c.Flags().BoolVar(&force, "force", false, "overwrite an existing file")
	return c
}

// printBackupKey prints which encryption key is needed to restore the backup, or a warning if that key may already
// be lost.
func printBackupKey(ctx context.Context, a *cli.App, cl *client.Client) {
	s, err := cl.Status(ctx)
	if err != nil || s.Encryption == nil || !s.Encryption.On {
		return
	}
	if w, found := s.DetailedWarnings().Find(wire.WarningKeyMissing); found {
		a.Note("warning: this backup cannot be restored without key %s: %s", output.Sanitize(s.Encryption.Key), output.Sanitize(w.Reason))
		return
	}
	if output.IsTerminal(a.Err) {
		a.Note("restoring this backup requires key %s", output.Sanitize(s.Encryption.Key))
	}
}

// backupToFile downloads a backup to a temporary file, verifies it and then renames it, so that an incomplete file
// is never mistaken for a backup.
func backupToFile(ctx context.Context, a *cli.App, cl *client.Client, name string, force bool) error {
	fsys := a.Host.FS
	if _, err := fsys.Stat(name); err == nil && !force {
		return fmt.Errorf("%s already exists; choose another name or use --force", name)
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	start := time.Now()
	tmp := name + ".part"
	fetched, err := downloadBackup(ctx, a, cl, tmp)
	clearProgress(a)
	var info node.BackupInfo
	if err == nil {
		info, err = checkBackup(a, tmp, fetched)
	}
	if err == nil {
		err = fsys.Rename(tmp, name)
	}
	if err == nil {
		err = host.SyncDir(fsys, fsys.PathDir(name))
	}
	if err != nil {
		if rerr := fsys.Remove(tmp); rerr != nil && !errors.Is(rerr, fs.ErrNotExist) {
			err = errors.Join(err, rerr)
		}
		return err
	}
	size := output.Size(info.Bytes)
	if fetched.Encrypted {
		size += ", encrypted,"
	}
	if err := a.PrintResult(backupResult{name, info.At.Std(), info, fetched.Encrypted}, "%s: %s as of %s, in %s", name, size, output.Timestamp(info.At.Std()), output.Duration(time.Since(start))); err != nil {
		return err
	}
	return lostChunksError(info)
}

// backupResult is the JSON output of "bsmtpd cluster backup".
type backupResult struct {
	File string    `json:"file"`
	At   time.Time `json:"at"`
	node.BackupInfo
	Encrypted bool `json:"encrypted,omitempty"`
}

// lostChunksError returns an error if the backup lacks message data that its source node could not read.
func lostChunksError(b node.BackupInfo) error {
	if b.LostChunks == 0 {
		return nil
	}
	return fmt.Errorf("the backup is missing %s of message data that node %s could not read; "+
		"check \"bsmtpd status\" there, and back up from another node or, with object storage, run \"bsmtpd objects repair\"",
		output.Plural(b.LostChunks, "chunk"), output.Sanitize(b.Node))
}

func downloadBackup(ctx context.Context, a *cli.App, cl *client.Client, name string) (fetched client.BackupDownload, err error) {
	f, err := a.Host.FS.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fetched, err
	}
	if err := a.Host.FS.Chmod(name, 0o600); err != nil {
		return fetched, errors.Join(err, f.Close())
	}
	fetched, err = cl.Backup(ctx, f, copyProgress(a, "backup"))
	if err == nil {
		err = f.Sync()
	}
	return fetched, errors.Join(err, f.Close())
}

// checkBackup verifies a backup file by reading it as a restore would. For an encrypted backup the node has already
// done that, so only the checksum is compared.
func checkBackup(a *cli.App, name string, fetched client.BackupDownload) (node.BackupInfo, error) {
	f, err := a.Host.FS.Open(name)
	if err != nil {
		return node.BackupInfo{}, err
	}
	defer f.Close()
	var info node.BackupInfo
	if fetched.Encrypted {
		info, err = checkEncrypted(f, fetched)
	} else {
		info, err = node.CheckBackup(f)
	}
	if err != nil {
		return info, fmt.Errorf("backup verification failed: %w", err)
	}
	return info, nil
}

func checkEncrypted(f io.Reader, fetched client.BackupDownload) (info node.BackupInfo, err error) {
	sum := sha256.New()
	if _, err := io.Copy(sum, f); err != nil {
		return info, err
	}
	if hex.EncodeToString(sum.Sum(nil)) != fetched.SHA256 {
		return info, errors.New("the file's checksum does not match the data written")
	}
	if err := json.Unmarshal([]byte(fetched.About), &info); err != nil {
		return info, fmt.Errorf("the node returned invalid backup metadata: %w", err)
	}
	info.Bytes = fetched.Bytes
	return info, nil
}

// copyProgress returns a function that displays the progress of a copy, or nil if standard error is not a terminal.
func copyProgress(a *cli.App, label string) func(done, total int64) {
	if !output.IsTerminal(a.Err) {
		return nil
	}
	var last time.Time
	return func(done, total int64) {
		if done != total && time.Since(last) < 200*time.Millisecond {
			return
		}
		last = time.Now()
		if total < 0 {
			fmt.Fprintf(a.Err, "\r\x1b[K%s: %s", label, output.Size(done))
			return
		}
		percent := int64(100)
		if total > 0 {
			percent = done * 100 / total
		}
		fmt.Fprintf(a.Err, "\r\x1b[K%s: %s of %s, %d %%", label, output.Size(done), output.Size(total), percent)
	}
}

func clusterRestore(a *cli.App) *cobra.Command {
	var o offlineFlags
	var mode node.RestoreMode
	c := &cobra.Command{
		Use:   "restore {FILE | -}",
		Short: "Restore a backup as a new single-node cluster",
		Long: `Create the data directory of a new single-node cluster from a backup. The directory must
be new or empty. The old cluster's list of nodes is not restored, so start this node and
then add the others as new nodes. The mail copies kept by MailMirror are not restored, and
each customer must set a new mirror password. Do not run nodes of the old cluster
alongside the new one, because both clusters would deliver the same mail.

To restore an encrypted backup, configure its key in node.encryption. If a key is set
there, the data directory is encrypted whether or not the backup was.`,
		Example: `  bsmtpd cluster restore /backup/bsmtpd-2026-11-23 --config /etc/bsmtpd/bsmtpd.yaml
  ssh vault "cat bsmtpd.zst" | zstd -d | bsmtpd cluster restore - --config /etc/bsmtpd/bsmtpd.yaml`,
		Args: cli.ExactArgs("FILE"),
		RunE: func(_ *cobra.Command, args []string) error {
			conf, err := o.loadConfig(a)
			if err != nil {
				return err
			}
			if info, err := a.Host.FS.Stat(args[0]); err == nil && info.IsDir() || err != nil && s3.IsURL(args[0]) {
				return cli.Usagef("%s is not a backup file; restore from a repository with \"bsmtpd backup restore --repo %s\"", args[0], output.ShellQuote(args[0]))
			}
			f, err := a.Open(args[0])
			if err != nil {
				return err
			}
			defer f.Close()
			if err := createDataDirForUser(conf.Node); err != nil {
				return err
			}
			warnIfDiskIsSmaller(a, args[0], conf.Node.DataDir)
			info, err := node.RestoreAs(a.Host, conf.Node, f, mode, checkProgress(a))
			clearProgress(a)
			if err != nil {
				return err
			}
			if err := a.PrintResult(map[string]any{"data": conf.Node.DataDir, "node": conf.Node.Name, "at": info.At.Std(), "rows": info.Records, "delivery_suspended": mode.SuspendDelivery, "test_copy": mode.TestCopy},
				"restored %s from the backup of cluster %s taken at %s; %s", conf.Node.DataDir, output.Sanitize(info.Cluster), output.Timestamp(info.At.Std()), o.startAdvice(a, mode.TestCopy)); err != nil {
				return err
			}
			if printRestoreNotes(a, mode.SuspendDelivery, mode.TestCopy); !mode.TestCopy {
				printObjectsNote(a, conf)
			}
			return lostChunksError(info)
		},
	}
	o.addTo(c, a)
	c.Flags().BoolVar(&mode.SuspendDelivery, "suspend-delivery", false, suspendDeliveryHelp)
	c.Flags().BoolVar(&mode.TestCopy, "test", false, testCopyHelp)
	return c
}

// warnIfDiskIsSmaller warns if a backup file is larger than the free space for a data directory. The restore may still
// succeed, because the state store compresses.
func warnIfDiskIsSmaller(a *cli.App, file, dir string) {
	info, err := a.Host.FS.Stat(file)
	if free, known := node.FreeSpace(a.Host.FS, dir); err == nil && known && info.Size() > free {
		a.Note("warning: the backup has %s, but the disk of %s has only %s free; if the restore fails, use a larger disk, "+
			"or restore from a repository with \"bsmtpd backup restore --objects\"", output.Size(info.Size()), dir, output.Size(free))
	}
}

func clusterRescue(a *cli.App) *cobra.Command {
	var o offlineFlags
	var confirmed, force bool
	c := &cobra.Command{
		Use:   "rescue",
		Short: "Recover from permanent quorum loss using this node alone",
		Long: `Turn this node into a single-node cluster after a majority of the nodes is permanently
lost. This is a last resort: if you can bring a majority back, do that instead. Waiting is
safe, because a cluster without a majority accepts no mail and senders retry later.

Mail that was committed only on the lost nodes cannot be recovered. Choose the most
up-to-date node ("bsmtpd spool verify" shows its last Raft log entry). Stop it, run this
command, start it, and add new nodes with empty data directories. Never start the other
nodes of the old cluster with their existing data.

The command first asks the other members. Without --force, it changes nothing if a majority
is still running, or would be once this node is started.`,
		Example: "  bsmtpd cluster rescue --config /etc/bsmtpd/bsmtpd.yaml --the-others-are-gone",
		Args:    cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			conf, err := o.loadConfig(a)
			if err != nil {
				return err
			}
			if !confirmed {
				return cli.Usagef("this discards data that only the other nodes have; use --the-others-are-gone to confirm that they will never be started again")
			}
			result, err := node.Rescue(c.Context(), a.Host, conf.Node, force)
			if err != nil {
				return err
			}
			return a.PrintResult(map[string]any{"data": conf.Node.DataDir, "node": conf.Node.Name, "cluster": result.Cluster, "entry": result.Entry, "tail": result.Tail},
				"node %s is now a single-node cluster with Raft log entries up to %d (%d not known to be committed); "+
					"start it with \"%s\", without --join, then add new nodes", conf.Node.Name, result.Entry, result.Tail, o.serveCommandLine(a))
		},
	}
	o.addTo(c, a)
	c.Flags().BoolVar(&confirmed, "the-others-are-gone", false, "confirm that no other node of this cluster will be started again with its existing data")
	c.Flags().BoolVar(&force, "force", false, "rescue this node even if a majority is still running")
	return c
}
