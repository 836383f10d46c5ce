package accountcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"

	"github.com/spf13/cobra"

	"bsmtpd/account/directory"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/migrate"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// MigrateCommand returns "bsmtpd migrate".
func MigrateCommand(a *cli.App) *cobra.Command {
	return cli.Group("migrate", "Take over another mail server's configuration", "", migratePostfix(a))
}

// migrateFlags are the flags of "bsmtpd migrate postfix".
type migrateFlags struct {
	from, queue, headroom string
	maildirs              []string
	dryRun, overwrite     bool
	printMailboxes        bool
	printTransport        string
}

func migratePostfix(a *cli.App) *cobra.Command {
	var f migrateFlags
	c := &cobra.Command{
		Use:   "postfix",
		Short: "Create accounts, domains, mailboxes and forwards from a Postfix configuration",
		Long: `Read a Postfix configuration directory, which may be a copy from another host, and add
its domains, routes, recipient lists, aliases, mailbox users, sender lists and relay
networks to bsmtpd. Postfix's files are not changed, and no mail is moved. The whole
procedure is in doc/howto/migrate-postfix.md.

Everything that cannot be translated is listed with its file and line. A problem can
misdirect mail, and makes the exit code 1. A note cannot. In place of an SQL, LDAP or
regular expression table FILE, the command reads FILE.export if it exists.

The command can be repeated. It adds what is missing and removes nothing. Values that
differ and objects that you removed are listed and kept, unless you give --overwrite.

With --queue, the quotas also hold Postfix's queued mail, and whatever could reject or
duplicate that mail is postponed. Run the command again without --queue after Postfix has
handed the mail over.`,
		Example: `  bsmtpd migrate postfix --from old/postfix --dry-run
  postqueue -j > queue.json
  bsmtpd migrate postfix --from old/postfix --queue queue.json --maildirs /var/vmail/%d/%n`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error { return runMigration(c.Context(), a, &f) },
	}
	s := c.Flags()
	s.StringVar(&f.from, "from", "/etc/postfix", "directory that contains main.cf")
	s.BoolVarP(&f.dryRun, "dry-run", "n", false, "show the plan without applying it")
	s.StringVar(&f.queue, "queue", "", `file with the output of "postqueue -j", or - for standard input`)
	s.StringArrayVar(&f.maildirs, "maildirs", nil, "path of each user's mailbox, with %u for the address, %n for its local part and %d for its domain (repeatable)")
	s.StringVar(&f.headroom, "headroom", mail.Size(migrate.DefaultHeadroom).Exact(), "quota to leave for new mail in each account and mailbox")
	s.BoolVar(&f.overwrite, "overwrite", false, "replace values that differ from Postfix, and restore removed objects")
	s.BoolVar(&f.printMailboxes, "print-mailboxes", false, "only print the login, address and path of each mailbox that was found")
	s.StringVar(&f.printTransport, "print-transport", "", "only print a Postfix transport table that sends the migrated domains' mail to this `HOST[:PORT]`")
	return c
}

func runMigration(ctx context.Context, a *cli.App, f *migrateFlags) error {
	takeover, err := nexthop.Parse(f.printTransport)
	if err != nil || takeover.TLS != "" || takeover.IsExtended() || f.printTransport != "" && f.printMailboxes {
		return cli.Usagef("--print-transport %s: specify bsmtpd's HOST or HOST:PORT, and omit --print-mailboxes", nexthop.Redact(f.printTransport))
	}
	opts, err := f.options(a)
	if err != nil {
		return err
	}
	cfg, err := postfix.Load(a.Host.FS, f.from)
	if err != nil {
		return err
	}
	server, err := readServer(ctx, a, f.dryRun)
	if err != nil {
		return err
	}
	plan, err := migrate.NewPlan(ctx, cfg, server, opts)
	switch {
	case err != nil:
		return err
	case f.printMailboxes:
		return printMailboxes(a, plan)
	case f.printTransport != "":
		printTransport(a, plan, takeover)
		return nil
	}
	changes, err := migrate.Compare(ctx, plan, server, f.overwrite)
	if err != nil {
		return err
	}
	if !f.dryRun {
		if err := changes.Apply(ctx); err != nil {
			return fmt.Errorf("the migration is incomplete: %w; run the command again", err)
		}
	}
	return printMigration(a, plan, changes.List, f.dryRun)
}

func (f *migrateFlags) options(a *cli.App) (migrate.Options, error) {
	opts := migrate.Options{FS: a.Host.FS, DNS: a.Host.DNS, Maildirs: f.maildirs}
	headroom, err := mail.ParseQuota(f.headroom)
	if err != nil || headroom <= 0 || int64(headroom) > directory.MaxQuota {
		return opts, cli.Usagef("--headroom %s: specify a size such as 500MiB", f.headroom)
	}
	if opts.Headroom = int64(headroom); f.queue == "" {
		return opts, nil
	}
	in, err := a.Open(f.queue)
	if err != nil {
		return opts, err
	}
	defer in.Close()
	opts.Queue, err = postfix.ReadQueue(in, f.queue)
	return opts, err
}

// readServer reads what the server has. A dry run also works before bsmtpd is set up.
func readServer(ctx context.Context, a *cli.App, dryRun bool) (*migrate.Server, error) {
	cl, err := a.Client()
	if err != nil {
		return nil, err
	}
	server, err := migrate.ReadServer(ctx, cl)
	if dial := new(net.OpError); dryRun && errors.As(err, &dial) && dial.Net == "unix" && !errors.Is(err, fs.ErrPermission) {
		a.Note("bsmtpd is not running, so this is the plan for an empty server with the domain provider.invalid")
		return &migrate.Server{ProviderDomains: []mail.Domain{"provider.invalid"}}, nil
	}
	return server, err
}
