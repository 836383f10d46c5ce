package accountcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/account/directory"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/migrate"
	"bsmtpd/cmd/bsmtpd/internal/output"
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
	from, queue, headroom  string
	accounts, mailboxRoute string
	plan                   string
	maildirs, accept       []string
	dryRun, overwrite      bool
	printMailboxes         bool
	printAccounts          bool
	printTransport         string
	importPasswords        string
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
affect routing, TLS, recipients or relaying, and makes the exit code 1 unless you accept
it by the name in brackets. Nothing weakens TLS or lets more clients relay without that.
In place of an SQL, LDAP or regular expression table FILE, the command reads FILE.export
if it exists.

A service plan sets an account's sending limits and price. Choose it for all customers with
--plan, or for one in the plan column of --accounts. For an account without domains, leave
the domain column empty.

A single host in mynetworks becomes a customer's sending server if transport_maps routes
that customer's domain to its IP address, and no other customer's mail goes there. It may
then use ETRN. If it sends as another hosted domain, the envelope sender is rewritten.

Sieve scripts are reported if they are in a user's Maildir, in the home directory around
it, or in a subdirectory "sieve" of either. --accept sieve accepts them for all users.

The command can be repeated. It adds what is missing and removes nothing. Values that
differ and objects that you removed are listed and kept, unless you give --overwrite.

With --queue, the quotas also hold Postfix's queued mail, and whatever could reject or
duplicate that mail is postponed. Run the command again without --queue after Postfix has
handed the mail over.

After the plan is applied, --import-passwords gives each mailbox the password that its
address has in Dovecot's passwd-file. Other lines are reported and skipped, and make the
exit code 1. "bsmtpd account password --help" lists the supported hashes.`,
		Example: `  bsmtpd migrate postfix --from old/postfix --dry-run
  bsmtpd migrate postfix --from old/postfix --accept always_bcc --accounts accounts.csv
  postqueue -j > queue.json
  bsmtpd migrate postfix --from old/postfix --queue queue.json --maildirs /var/vmail/%d/%n
  bsmtpd migrate postfix --from old/postfix --import-passwords old/dovecot/users`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			if c.Flags().Changed("import-passwords") && f.importPasswords == "" { // it must not apply the plan instead
				return cli.Usagef("--import-passwords: specify Dovecot's passwd-file")
			}
			return runMigration(c.Context(), a, &f)
		},
	}
	s := c.Flags()
	s.StringVar(&f.from, "from", "/etc/postfix", "directory that contains main.cf")
	s.BoolVarP(&f.dryRun, "dry-run", "n", false, "show the plan without applying it")
	s.StringVar(&f.queue, "queue", "", `file with the output of "postqueue -j", or - for standard input`)
	s.StringArrayVar(&f.maildirs, "maildirs", nil, "path of each user's mailbox, with %u for the address, %n for its local part and %d for its domain (repeatable)")
	s.StringVar(&f.headroom, "headroom", mail.Size(migrate.DefaultHeadroom).Exact(), "quota to leave for new mail in each account and mailbox")
	s.StringArrayVar(&f.accept, "accept", nil, "accept the problems with this `NAME`, or with this part before the colon (repeatable, or separated by commas)")
	s.StringVar(&f.accounts, "accounts", "", "CSV `FILE` with the columns domain, account, radius_names (for delivery at login) and plan")
	s.StringVar(&f.plan, "plan", "", "service plan of the customers' accounts that have none in --accounts: free (the default) or paid")
	s.StringVar(&f.mailboxRoute, "mailbox-route", "", "leave the mailboxes in Dovecot, and deliver their mail to this `ROUTE`, such as lmtp://10.0.0.5")
	s.BoolVar(&f.printAccounts, "print-accounts", false, "only print a table to edit for --accounts")
	s.BoolVar(&f.overwrite, "overwrite", false, "replace values that differ from Postfix, and restore removed objects")
	s.BoolVar(&f.printMailboxes, "print-mailboxes", false, "only print the login, address and path of each mailbox that was found")
	s.StringVar(&f.printTransport, "print-transport", "", "only print a Postfix transport table that sends the migrated domains' mail to this `HOST[:PORT]`")
	s.StringVar(&f.importPasswords, "import-passwords", "",
		"only import the mailbox users' passwords from this Dovecot passwd-`FILE`, or - for standard input")
	return c
}

// checkModes rejects a combination of flags that each replace the command's usual work.
func (f *migrateFlags) checkModes() error {
	modes := 0
	for _, isSet := range []bool{f.printAccounts, f.printMailboxes, f.printTransport != "", f.importPasswords != ""} {
		if isSet {
			modes++
		}
	}
	if modes > 1 {
		return cli.Usagef("specify only one of --print-accounts, --print-mailboxes, --print-transport and --import-passwords")
	}
	return nil
}

func runMigration(ctx context.Context, a *cli.App, f *migrateFlags) error {
	takeover, err := nexthop.Parse(f.printTransport)
	if err != nil || takeover.TLS != "" || takeover.IsExtended() {
		return cli.Usagef("--print-transport %s: specify bsmtpd's HOST or HOST:PORT", nexthop.Redact(f.printTransport))
	}
	if err := f.checkModes(); err != nil {
		return err
	}
	opts, err := f.options(a)
	if err != nil {
		return err
	}
	if f.queue != "" {
		in, err := a.Open(f.queue)
		if err != nil {
			return err
		}
		defer in.Close()
		opts.Queue = postfix.ReadQueue(in, f.queue)
	}
	cfg, err := postfix.Load(a.Host.FS, f.from)
	if err != nil {
		return err
	}
	cfg.Accept(strings.FieldsFunc(strings.Join(f.accept, ","), func(r rune) bool { return r == ',' || r == ' ' }))
	server, err := readServer(ctx, a, f.dryRun || f.printAccounts)
	if err != nil {
		return err
	}
	plan, err := migrate.NewPlan(ctx, cfg, server, opts)
	switch {
	case err != nil:
		return err
	case f.printAccounts:
		return printAccountTable(a, plan)
	case f.printMailboxes:
		return printMailboxes(a, plan)
	case f.printTransport != "":
		printTransport(a, plan, takeover)
		return nil
	case f.importPasswords != "":
		return migratePasswords(ctx, a, plan, server, f.importPasswords, f.dryRun)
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
	for _, name := range cfg.UnusedAcceptances() {
		a.Note("--accept %s matches no problem", output.Sanitize(name))
	}
	return printMigration(a, plan, changes.List, f.dryRun)
}

func (f *migrateFlags) options(a *cli.App) (migrate.Options, error) {
	opts := migrate.Options{FS: a.Host.FS, DNS: a.Host.DNS, Maildirs: f.maildirs}
	headroom, err := mail.ParseQuota(f.headroom)
	if err != nil || headroom <= 0 || int64(headroom) > directory.MaxQuota {
		return opts, cli.Usagef("--headroom %s: specify a size such as 500MiB", f.headroom)
	}
	opts.Headroom = int64(headroom)
	if opts.Plan, err = migrate.ParsePlan(f.plan); err != nil {
		return opts, cli.Usagef("--plan: %v", err)
	}
	if opts.MailboxRoute, err = nexthop.Parse(f.mailboxRoute); err != nil {
		return opts, cli.Usagef("--mailbox-route: %v", err)
	}
	if f.mailboxRoute != "" && !opts.MailboxRoute.LMTP {
		return opts, cli.Usagef("--mailbox-route: specify Dovecot's LMTP server, as in lmtp://%s; for an SMTP server, set virtual_transport in the copy of main.cf", opts.MailboxRoute.Host)
	}
	if f.accounts == "" {
		return opts, nil
	}
	in, err := a.Open(f.accounts)
	if err != nil {
		return opts, err
	}
	defer in.Close()
	opts.Accounts, err = migrate.ReadAccountTable(in, f.accounts, func(line int, text string) { a.Note("%s:%d: %s", f.accounts, line, output.Sanitize(text)) })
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
