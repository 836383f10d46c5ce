package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/node"
)

func keyCommand(a *app) *cobra.Command {
	fresh, exchange := keyNew(a), keyExchange(a)
	a.dataFlag(exchange)
	a.serverFlags(exchange)
	a.outputFlag(exchange)
	return group("key", "Generate and rotate keys for encryption at rest",
		`Generate and rotate the key that encrypts a node's mail, state store and backups
(node.encryption). Each node is configured separately. "bsmtpd status" shows the progress
of encryption.`, fresh, exchange)
}

func keyNew(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "new [FILE]",
		Short: "Generate an encryption key",
		Long: `Generate an encryption key and print it, or write it to a new file that only you can read.
This command does not contact the server. Keep a copy of the key elsewhere, because mail
and backups cannot be read without it.`,
		Example: `  bsmtpd key new /etc/bsmtpd/key
  bsmtpd key new | vault kv put secret/bsmtpd key=-`,
		Args: atMost("FILE"),
		RunE: func(_ *cobra.Command, args []string) error {
			name, line := node.NewKey(a.host)
			if len(args) == 0 || args[0] == "-" {
				_, err := fmt.Fprint(a.out, line)
				return err
			}
			if err := a.writeKey(args[0], line); err != nil {
				return err
			}
			_, err := fmt.Fprintf(a.out, "created %s with key %s; make it readable by the server's user, and keep a copy elsewhere\n", harmless(args[0]), name)
			return err
		},
	}
}

// writeKey never writes over a file: that may be the only copy of a key.
func (a *app) writeKey(name, line string) error {
	files := a.host.FS
	if _, err := files.Stat(name); err == nil {
		return fmt.Errorf(`%s already exists and was not changed; to rotate the key, insert the output of "bsmtpd key new" as its first line`, name)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := files.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if err = files.Chmod(name, 0o600); err == nil {
		_, err = f.Write([]byte(line))
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, files.Remove(name))
	}
	return host.SyncDir(files, files.PathDir(name))
}

func keyExchange(a *app) *cobra.Command {
	var wait bool
	c := &cobra.Command{
		Use:   "rotate",
		Short: "Rotate a running node's encryption key",
		Long: `Rotate a node's encryption key without interrupting mail flow. Only the node that you
connect to is affected.

First insert the new key as the first line of the key file, or of the key command's output
(see node.encryption). Keep the old key below it until the rotation is complete. The node
then needs only the new key to start, but a backup still needs the key that it was made
with.

Your key encrypts an internal data key, which encrypts the files. Rotation always creates
a new data key, even if your key is unchanged. It re-encrypts all files in the background
and then discards the old data keys.`,
		Example: `  bsmtpd key rotate
  bsmtpd key rotate --wait`,
		Args: exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			before, _ := cl.Status(c.Context())
			e, err := cl.ExchangeKey(c.Context())
			if err != nil {
				return err
			}
			if before.Encryption != nil && before.Encryption.Key == e.Key {
				a.note("the node was already using key %s, so keep that key; a new key must be on the first line", harmless(e.Key))
			}
			if !wait {
				return a.say(e, `key %s is in use, with data key %d; "bsmtpd status" shows the re-encryption progress`, harmless(e.Key), e.DataKey)
			}
			if e, err = a.rewritten(c.Context(), cl); err != nil {
				return err
			}
			return a.say(e, "key %s is in use, and all files are encrypted with data key %d", harmless(e.Key), e.DataKey)
		},
	}
	c.Flags().BoolVar(&wait, "wait", false, "wait until all files are re-encrypted")
	return c
}

// rewrittenLook is how often a node is asked whether it is done.
const rewrittenLook = time.Second

func (a *app) rewritten(ctx context.Context, cl *client.Client) (wire.Encryption, error) {
	defer a.wipe()
	for told := false; ; {
		s, err := cl.Status(ctx)
		switch {
		case err != nil:
			return wire.Encryption{}, fmt.Errorf("the key was rotated, but the re-encryption progress is unavailable: %w", err)
		case s.Encryption == nil || !s.Encryption.On:
			return wire.Encryption{}, errors.New("encryption was disabled during the rotation")
		case !s.Encryption.Rewriting:
			return *s.Encryption, nil
		}
		for _, w := range s.Warnings {
			if strings.HasPrefix(w, wire.Unrewritten) && !told {
				told = true
				a.wipe()
				a.note("%s", w)
			}
		}
		if isTerminal(a.err) {
			fmt.Fprintf(a.err, "\r\x1b[K%s left to re-encrypt", size(s.Encryption.LeftBytes))
		}
		if err := host.Sleep(ctx, rewrittenLook); err != nil {
			return wire.Encryption{}, err
		}
	}
}

// startKeyProcess lets a server run the command that gives its key, and no other, also when it is confined.
func (a *app) startKeyProcess(command string) (end func(), err error) {
	var p *host.KeyProcess
	end = func() {}
	if command != "" {
		if p, err = host.StartKeyProcess(command); err != nil {
			return nil, fmt.Errorf("node.encryption.key_command: cannot start the key process: %w", err)
		}
		end = func() { p.Close() }
	}
	a.host.KeyCommand = p.Run
	return end, nil
}

// isKeyProcess reports whether a server has started this process for that.
func isKeyProcess(args []string) bool { return len(args) == 3 && args[1] == host.KeyWord }

// askForTheKey does it until the server ends. Signals to all processes of a service do not count here; they are
// taken and not ignored, which the command would inherit.
func askForTheKey(command string) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	host.ServeKeyCommand(command, os.Stdin, os.Stdout)
}
