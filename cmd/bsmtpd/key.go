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
	return group("key", "make and exchange the key by which a node encrypts its disk",
		`Make and exchange the key by which a node encrypts mail, rows and backups on its disk
(node.encryption). Each node has its own setting; "bsmtpd status" says how far it is.`, fresh, exchange)
}

func keyNew(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "new [FILE]",
		Short: "make a key, and print it or write it into a new file",
		Long: `Make a key, and print it, or write it into a new file that only you can read. No server is
asked. Keep a copy of it in another place: without it mail and backups cannot be read.`,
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
			_, err := fmt.Fprintf(a.out, "%s has key %s: let the server's user read it, and keep a copy in another place\n", harmless(args[0]), name)
			return err
		},
	}
}

// writeKey never writes over a file: that may be the only copy of a key.
func (a *app) writeKey(name, line string) error {
	files := a.host.FS
	if _, err := files.Stat(name); err == nil {
		return fmt.Errorf(`%s is there already, and stays as it is; for an exchange put what "bsmtpd key new" prints into it as the first line`, name)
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
		Use:   "exchange",
		Short: "let a running node encrypt with the key that it is given now",
		Long: `Let a running node encrypt with the first key that its file or command gives now, and
with a new data key, also where that key is the same as before. Mail goes on. From then
on a start needs only that key. All files are rewritten in the background, and then the
data keys of before are dropped. It is done by the one node that is asked.

Put the new key in as the first line, and leave the old one below it until this is done.
Backups need the key with which they were made.`,
		Example: `  bsmtpd key exchange
  bsmtpd key exchange --wait`,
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
				a.note("the node had key %s already, so keep it; a new one counts only as the first line", harmless(e.Key))
			}
			if !wait {
				return a.say(e, `key %s is in use, with data key %d; "bsmtpd status" says how far the files are rewritten`, harmless(e.Key), e.DataKey)
			}
			if e, err = a.rewritten(c.Context(), cl); err != nil {
				return err
			}
			return a.say(e, "key %s is in use, and all files are encrypted with data key %d", harmless(e.Key), e.DataKey)
		},
	}
	c.Flags().BoolVar(&wait, "wait", false, "return when all files are rewritten")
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
			return wire.Encryption{}, fmt.Errorf("the key was exchanged, and nobody says how far the files are: %w", err)
		case s.Encryption == nil || !s.Encryption.On:
			return wire.Encryption{}, errors.New("encryption was switched off meanwhile")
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
			fmt.Fprintf(a.err, "\r\x1b[K%s left to rewrite", size(s.Encryption.LeftBytes))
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
			return nil, fmt.Errorf("node.encryption.key_command: start the process that runs it: %w", err)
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
