package mailboxcmd

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// ManageCommands returns the subcommands of "bsmtpd mailbox" that concern only user mailboxes.
func ManageCommands(a *cli.App) []*cobra.Command {
	return []*cobra.Command{addCommand(a), setCommand(a), passwordCommand(a), usersCommand(a), recoverCommand(a), convertCommand(a)}
}

// settingFlags are the flags that describe a user mailbox.
type settingFlags struct {
	aliases, sendAs                  []string
	quota, contact, locale, inactive string
}

func (f *settingFlags) addTo(c *cobra.Command) {
	s := c.Flags()
	s.StringSliceVar(&f.aliases, "alias", nil, "further address in one of the account's domains; the default domain is the mailbox's (repeatable)")
	s.StringSliceVar(&f.sendAs, "send-as", nil, "let the user also send as this address of the account, as @DOMAIN, or as any with '*' (repeatable)")
	s.StringVar(&f.quota, "quota", "", "storage quota, such as 2GiB (0 for the default)")
	s.StringVar(&f.contact, "contact", "", "the user's other email address, for notifications and login links")
	s.StringVar(&f.locale, "locale", "", "language of notifications: en or nl")
	s.StringVar(&f.inactive, "inactive", "", "disable the mailbox with this reason, visible to the customer; its mail is deferred for spool.trash_retention, then rejected")
}

// parse validates the flags and returns the quota.
func (f *settingFlags) parse() (quota int64, err error) {
	if err := cli.CheckInactive(f.inactive); err != nil {
		return 0, err
	}
	return cli.ParseQuota("--quota", f.quota)
}

func toAddresses(list []string) []mail.Address {
	out := []mail.Address{}
	for _, s := range list {
		out = append(out, mail.Address(s))
	}
	return out
}

// passwordFlags select the source of a new password.
type passwordFlags struct {
	generate, stdin, scram bool
	hash                   string
}

func (f *passwordFlags) addTo(c *cobra.Command) {
	s := c.Flags()
	s.BoolVar(&f.generate, "generate", false, "generate a password and print it")
	s.BoolVar(&f.stdin, "stdin", false, "read the password from the first line of standard input")
	s.StringVar(&f.hash, "hash", "", "set a password hash from another system, such as '$6$...' or '{SSHA}...'")
	s.BoolVar(&f.scram, "scram", false, "also enable SCRAM-SHA-256 for this password")
}

// read returns the password request, and prompts if no flag supplies the password.
func (f *passwordFlags) read(a *cli.App, address mail.Address) (req wire.SetPassword, err error) {
	req = wire.SetPassword{Hash: f.hash, Scram: f.scram}
	switch {
	case f.generate && f.stdin || f.hash != "" && (f.generate || f.stdin):
		err = cli.Usagef("--generate, --stdin and --hash are mutually exclusive")
	case f.scram && f.hash != "":
		err = cli.Usagef("--scram requires the plaintext password, not a hash")
	case !f.generate && f.hash == "":
		req.Password, err = a.PromptNewPassword("password for "+string(address), f.stdin)
	}
	return req, err
}

func addCommand(a *cli.App) *cobra.Command {
	var f settingFlags
	var password passwordFlags
	var req wire.AddUserMailbox
	var noPassword bool
	c := &cobra.Command{
		Use:   "add ADDRESS",
		Short: "Add a mailbox for one user of a customer's domain",
		Long: `Add a mailbox with its own password and quota. It belongs to the account that has the
address's domain. The user logs in with the address. Without flags, you are prompted for
the password.`,
		Example: `  bsmtpd mailbox add anna@school.example
  bsmtpd mailbox add bob@school.example --generate --quota 2GiB --alias b.smit`,
		Args: cli.ExactArgs("ADDRESS"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) (err error) {
			if noPassword && password != (passwordFlags{}) {
				return cli.Usagef("--no-password excludes --generate, --stdin, --hash and --scram")
			}
			if req.Quota, err = f.parse(); err != nil {
				return err
			}
			address, owner, err := cli.AddressOwner(c.Context(), cl, args[0])
			if err != nil {
				return err
			}
			req.Address, req.Aliases, req.SendAs = address, toAddresses(f.aliases), f.sendAs
			req.Contact, req.Locale, req.Disabled = mail.Address(f.contact), f.locale, f.inactive
			if !noPassword {
				req.Password = new(wire.SetPassword)
				if *req.Password, err = password.read(a, address); err != nil {
					return err
				}
			}
			result, err := cl.AddUserMailbox(c.Context(), owner, req)
			if err != nil {
				return err
			}
			return printResult(a, result, "added to account "+string(owner)+" with a quota of "+output.Size(result.Quota)+" and the login "+string(result.Login))
		}),
	}
	f.addTo(c)
	password.addTo(c)
	c.Flags().BoolVar(&noPassword, "no-password", false, "set no password yet")
	c.Flags().BoolVar(&req.New, "new", false, "add an empty mailbox although a removed one with this address can still be recovered")
	c.Flags().StringVar((*string)(&req.Login), "login", "", "second user name, which identifies the mailbox in other commands (default: the address with _ for @)")
	return c
}

// printResult reports what has happened to a mailbox. A generated password is printed alone on standard output, so
// that it can be piped.
func printResult(a *cli.App, result wire.UserMailboxResult, what string) error {
	if a.JSON() {
		return a.PrintJSON(result)
	}
	text := "mailbox " + string(result.Address) + " " + what
	if result.Secret != "" {
		a.Note("%s; log in with its address and this password, which is shown only once:", text)
	}
	err := a.PrintResult(result, "%s", cmp.Or(result.Secret, text))
	a.Warn(result.Warnings...)
	return err
}

func setCommand(a *cli.App) *cobra.Command {
	var f settingFlags
	var addAliases, removeAliases []string
	var address string
	var active bool
	c := &cobra.Command{
		Use:   "set ADDRESS",
		Short: "Change the settings of a user's mailbox",
		Long: `Change the specified settings of a user's mailbox. --alias and --send-as replace the whole
list, and "" clears it. The plan, sending limits and filter settings are the account's.`,
		Example: `  bsmtpd mailbox set anna@school.example --quota 5GiB --add-alias head
  bsmtpd mailbox set anna@school.example --send-as info@school.example
  bsmtpd mailbox set anna@school.example --inactive "has left"`,
		Args: cli.ExactArgs("ADDRESS"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			quota, err := f.parse()
			switch {
			case err != nil:
				return err
			case !cli.AnyFlagChanged(c):
				return cli.Usagef("no changes specified; see \"%s --help\"", c.CommandPath())
			case active && f.inactive != "":
				return cli.Usagef("--active and --inactive are mutually exclusive")
			}
			patch := wire.UserMailboxPatch{
				Address: cli.IfChanged(c, "rename", mail.Address(address)), Aliases: cli.IfChanged(c, "alias", toAddresses(f.aliases)),
				AddAliases: toAddresses(addAliases), RemoveAliases: toAddresses(removeAliases),
				Quota: cli.IfChanged(c, "quota", quota), SendAs: cli.IfChanged(c, "send-as", f.sendAs), Disabled: cli.IfChanged(c, "inactive", f.inactive),
				Locale: cli.IfChanged(c, "locale", f.locale), Contact: cli.IfChanged(c, "contact", mail.Address(f.contact)),
			}
			if active {
				patch.Disabled = new("")
			}
			m, err := cli.FindMailbox(c.Context(), cl, args[0])
			if err != nil {
				return err
			}
			result, err := cl.SetUserMailbox(c.Context(), m.Account, string(m.Login), patch)
			if err != nil {
				return err
			}
			defer a.NoteSize("quota", patch.Quota)
			return printResult(a, result, "changed")
		}),
	}
	f.addTo(c)
	c.Flags().StringSliceVar(&addAliases, "add-alias", nil, "add an alias")
	c.Flags().StringSliceVar(&removeAliases, "remove-alias", nil, "remove an alias")
	c.Flags().StringVar(&address, "rename", "", "change the address; the old one becomes an alias")
	c.Flags().BoolVar(&active, "active", false, "enable the mailbox and accept its mail again")
	return c
}

func passwordCommand(a *cli.App) *cobra.Command {
	var f passwordFlags
	c := &cobra.Command{
		Use:     "password ADDRESS",
		Short:   "Set the password of a user's mailbox",
		Example: "  bsmtpd mailbox password anna@school.example\n  bsmtpd mailbox password anna@school.example --generate",
		Args:    cli.ExactArgs("ADDRESS"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			m, err := cli.FindMailbox(c.Context(), cl, args[0])
			if err != nil {
				return err
			}
			req, err := f.read(a, m.Address)
			if err != nil {
				return err
			}
			password, err := cl.SetUserMailboxPassword(c.Context(), m.Account, string(m.Login), req)
			if err != nil {
				return err
			}
			m.HasPassword = true
			result := wire.UserMailboxResult{UserMailbox: m, Secret: password.Secret}
			if password.Warning != "" {
				result.Warnings = []string{password.Warning}
			}
			return printResult(a, result, "has a new password")
		}),
	}
	f.addTo(c)
	return c
}

func recoverCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "recover ADDRESS",
		Short: "Bring back a removed mailbox with its mail and password",
		Long: `Bring back a removed mailbox with its mail and password. If several mailboxes have had the
address, give the login that "bsmtpd mailbox users" shows.`,
		Example: "  bsmtpd mailbox recover anna@school.example",
		Args:    cli.ExactArgs("ADDRESS"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			m, err := cli.FindMailbox(c.Context(), cl, args[0])
			if err != nil {
				return err
			}
			if m.Removed.IsZero() { // the server then explains how to free the address
				if m, err = predecessor(c.Context(), cl, m); err != nil {
					return err
				}
			}
			result, err := cl.RecoverUserMailbox(c.Context(), m.Account, string(m.Login))
			if err != nil {
				return err
			}
			return printResult(a, result, "recovered with "+output.Plural(result.Messages, "message"))
		}),
	}
}

// predecessor returns the most recently removed mailbox whose address now belongs to m, or an error if there is none.
func predecessor(ctx context.Context, cl *client.Client, m wire.UserMailbox) (last wire.UserMailbox, err error) {
	list, err := cl.UserMailboxes(ctx, m.Account)
	for _, other := range list.Mailboxes {
		if other.Removed.After(last.Removed) && (other.Address == m.Address || slices.Contains(m.Aliases, other.Address)) {
			last = other
		}
	}
	if err == nil && last.Login == "" {
		err = mail.Fail(mail.Invalid, "mailbox "+string(m.Address)+" has not been removed")
	}
	return last, err
}

// NamesMailbox reports whether an argument is the address or default login of a user mailbox, rather than a
// message ID.
func NamesMailbox(arg string) bool { return strings.ContainsAny(arg, "@_") }

// Remove removes the user mailbox that arg names. With purge, it also deletes the mail, after asking unless yes is
// set.
func Remove(a *cli.App, c *cobra.Command, arg string, purge, yes bool) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	m, err := cli.FindMailbox(c.Context(), cl, arg)
	if err == nil && purge {
		err = a.ConfirmDestruction(yes, "mailbox %s with %s", m.Address, output.Plural(m.Messages, "message"))
	}
	if err != nil {
		return err
	}
	result, err := cl.RemoveUserMailbox(c.Context(), m.Account, cli.BareAddress(arg), purge) // the server refuses an alias
	switch {
	case err != nil:
		return err
	case purge:
		return printResult(a, result, "purged")
	}
	return printResult(a, result, "removed; to bring it back before "+output.Timestamp(result.KeptUntil)+": bsmtpd mailbox recover "+string(result.Login))
}
