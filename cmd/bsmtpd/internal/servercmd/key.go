package servercmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/node"
)

// KeyCommand returns the "bsmtpd key" command.
func KeyCommand(a *cli.App) *cobra.Command {
	generate, rotate := keyNew(a), keyRotate(a)
	a.AddDataFlag(rotate)
	a.AddServerFlags(rotate)
	a.AddOutputFlag(rotate)
	return cli.Group("key", "Generate and rotate keys for encryption at rest",
		`Generate and rotate the key that encrypts a node's mail, state store and backups
(node.encryption). Each node is configured separately. "bsmtpd status" shows the progress
of encryption.`, generate, rotate, keyDecrypt(a))
}

func keyDecrypt(a *cli.App) *cobra.Command {
	var o offlineFlags
	c := &cobra.Command{
		Use:   "decrypt FILE",
		Short: "Print an encrypted file that a salvage has saved",
		Long: `Print a command or message that "bsmtpd spool salvage --skip-failing" has saved. Like a
backup, the file needs the key with which it was written. This command does not contact the
server.`,
		Example: `  bsmtpd key decrypt /var/lib/bsmtpd/data/skipped/812-0-0.eml.enc --config /etc/bsmtpd/bsmtpd.yaml`,
		Args:    cli.ExactArgs("FILE"),
		RunE: func(_ *cobra.Command, args []string) error {
			conf, err := o.loadConfig(a)
			if err != nil {
				return err
			}
			file, err := a.Host.FS.Open(args[0])
			if err != nil {
				return err
			}
			defer file.Close()
			return node.Decrypt(a.Host, conf.Node, a.Out, file)
		},
	}
	o.addTo(c, a)
	return c
}

func keyNew(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "new [FILE]",
		Short: "Generate an encryption key",
		Long: `Generate an encryption key and print it, or write it to a new file that only you can read.
This command does not contact the server. Keep a copy of the key elsewhere, because mail
and backups cannot be read without it.`,
		Example: `  bsmtpd key new /etc/bsmtpd/key
  bsmtpd key new | vault kv put secret/bsmtpd key=-`,
		Args: cli.OptionalArgs("FILE"),
		RunE: func(_ *cobra.Command, args []string) error {
			name, line := node.NewKey(a.Host)
			if len(args) == 0 || args[0] == "-" {
				_, err := fmt.Fprint(a.Out, line)
				return err
			}
			if err := writeKey(a, args[0], line); err != nil {
				return err
			}
			_, err := fmt.Fprintf(a.Out, "created %s with key %s; make it readable by the server's user, and keep a copy elsewhere\n", output.Sanitize(args[0]), name)
			return err
		},
	}
}

// writeKey durably writes a key to a new file. It never overwrites a file, which might be the only copy of another
// key.
func writeKey(a *cli.App, name, line string) error {
	fsys := a.Host.FS
	if _, err := fsys.Stat(name); err == nil {
		return fmt.Errorf(`%s already exists and was not changed; to rotate the key, insert the output of "bsmtpd key new" as its first line`, name)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := fsys.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if err = fsys.Chmod(name, 0o600); err == nil {
		_, err = f.Write([]byte(line))
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, fsys.Remove(name))
	}
	return host.SyncDir(fsys, fsys.PathDir(name))
}

func keyRotate(a *cli.App) *cobra.Command {
	var wait bool
	c := &cobra.Command{
		Use:   "rotate",
		Short: "Rotate a running node's encryption key",
		Long: `Rotate a node's encryption key without interrupting mail flow. Only the node that you
connect to is affected.

First insert the new key as the first line of the key file, or of the key command's output
(see node.encryption), and keep the old key below it. A backup needs the key that it was
made with, so the node makes a new one at once if backup.repo is set. Remove the old key
only when "bsmtpd status" shows that the rotation is complete, and that the restorable
backup has the new key.

Your key encrypts an internal data key, which encrypts the files. Rotation always creates
a new data key, even if your key is unchanged. It re-encrypts all files in the background
and then discards the old data keys.`,
		Example: `  bsmtpd key rotate
  bsmtpd key rotate --wait`,
		Args: cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			before, _ := cl.Status(c.Context())
			e, err := cl.RotateKey(c.Context())
			if err != nil {
				return err
			}
			if before.Encryption != nil && before.Encryption.Key == e.Key {
				a.Note("the node was already using key %s, so keep that key; a new key must be on the first line", output.Sanitize(e.Key))
			}
			if r := before.Recovery; r != nil && r.Restorable != nil && r.Restorable.Key != "" && r.Restorable.Key != e.Key {
				a.Note(`keep key %s until "bsmtpd status" shows a restorable backup with key %s; the node is making one if backup.repo is set`,
					output.Sanitize(r.Restorable.Key), output.Sanitize(e.Key))
			}
			if !wait {
				return a.PrintResult(e, `key %s is in use, with data key %d; "bsmtpd status" shows the re-encryption progress`, output.Sanitize(e.Key), e.DataKey)
			}
			if e, err = waitForReencryption(c.Context(), a, cl); err != nil {
				return err
			}
			return a.PrintResult(e, "key %s is in use, and all files are encrypted with data key %d", output.Sanitize(e.Key), e.DataKey)
		}),
	}
	c.Flags().BoolVar(&wait, "wait", false, "wait until all files are re-encrypted")
	return c
}

// reencryptPollInterval is how often "key rotate --wait" polls the node's re-encryption progress.
const reencryptPollInterval = time.Second

func waitForReencryption(ctx context.Context, a *cli.App, cl *client.Client) (wire.Encryption, error) {
	defer clearProgress(a)
	for warned := false; ; {
		s, err := cl.Status(ctx)
		switch {
		case err != nil:
			return wire.Encryption{}, fmt.Errorf("the key was rotated, but the re-encryption progress is unavailable: %w", err)
		case s.Encryption == nil || !s.Encryption.On:
			return wire.Encryption{}, errors.New("encryption was disabled during the rotation")
		case !s.Encryption.Rewriting:
			return *s.Encryption, nil
		}
		if w, found := s.DetailedWarnings().Find(wire.WarningReencryption); found && !warned {
			warned = true
			clearProgress(a)
			a.Note("%s", w.Text)
		}
		if output.IsTerminal(a.Err) {
			fmt.Fprintf(a.Err, "\r\x1b[K%s left to re-encrypt", output.Size(s.Encryption.LeftBytes))
		}
		if err := host.Sleep(ctx, reencryptPollInterval); err != nil {
			return wire.Encryption{}, err
		}
	}
}
