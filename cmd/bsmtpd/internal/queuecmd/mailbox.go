package queuecmd

import (
	"slices"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/mailboxcmd"
	"bsmtpd/mail"
)

// MailboxCommand returns "bsmtpd mailbox".
func MailboxCommand(a *cli.App) *cobra.Command {
	group := cli.Group("mailbox", "Manage users' mailboxes and the mail stored in mailboxes", "",
		mailboxList(a), mailboxShow(a), mailboxRemove(a), mailboxcmd.ImportCommand(a), mailboxcmd.ExportCommand(a))
	group.AddCommand(mailboxcmd.ManageCommands(a)...)
	return group
}

func mailboxList(a *cli.App) *cobra.Command {
	var idsOnly bool
	f := FilterFlags{state: wire.StateMailbox}
	c := &cobra.Command{
		Use:   "list [LOGIN]",
		Short: "List the messages in one mailbox or in all mailboxes",
		Example: `  bsmtpd mailbox list jansen
  bsmtpd mailbox list anna@school.example
  bsmtpd mailbox list -o json`,
		Args: cli.OptionalArgs("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 1 {
				login, err := a.ResolveLogin(args[0])
				if err != nil {
					return err
				}
				f.account = string(login)
			}
			n, err := listMessages(c.Context(), a, &f, idsOnly, 0)
			if err == nil && n == 0 && !a.JSON() && !idsOnly {
				a.Note("no messages")
			}
			return err
		},
	}
	c.Flags().BoolVarP(&idsOnly, "quiet", "q", false, "print queue IDs only")
	c.Flags().StringVar(&f.folder, "folder", "", folderHelp)
	return c
}

func mailboxShow(a *cli.App) *cobra.Command {
	var headersOnly bool
	c := &cobra.Command{
		Use:   "show ID|ADDRESS",
		Short: "Print a raw message, or the settings of a user's mailbox",
		Long: `Print a message from a mailbox or a queue exactly as it is stored. This requires an admin
token. On a terminal, control characters are sanitized.`,
		Example: `  bsmtpd mailbox show 000000000S002
  bsmtpd mailbox show --headers 000000000S002
  bsmtpd mailbox show 000000000S002 > message.eml
  bsmtpd mailbox show anna@school.example`,
		Args: cli.ExactArgs("ID"),
		RunE: func(c *cobra.Command, args []string) error {
			if mailboxcmd.NamesMailbox(args[0]) {
				cl, err := a.Client()
				if err != nil {
					return err
				}
				return mailboxcmd.Show(c.Context(), a, cl, args[0])
			}
			id, err := mail.ParseID(args[0])
			if err != nil {
				return cli.Usagef("%v", err)
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			return cl.Body(c.Context(), a.SafeOut(), id.String(), headersOnly)
		},
	}
	c.Flags().BoolVar(&headersOnly, "headers", false, "print only the headers")
	return c
}

func mailboxRemove(a *cli.App) *cobra.Command {
	var reason string
	var purge, yes bool
	c := &cobra.Command{
		Use:   "remove {ID|ADDRESS}...",
		Short: "Remove messages or users' mailboxes",
		Long: `Remove messages, or the mailboxes with the given addresses. For 72 hours by default,
"bsmtpd queue requeue" can restore a message and "bsmtpd mailbox recover" a mailbox.
An ID selects the message in all mailboxes that have it, and mailbox/LOGIN:ID in only one.

To clear old spam, use "bsmtpd queue remove --folder Junk --older 30d".`,
		Example: "  bsmtpd mailbox remove 000000000S002\n  bsmtpd mailbox remove anna@school.example",
		Args:    cli.OneOrMoreArgs("ID"),
		RunE: func(c *cobra.Command, args []string) error {
			namesMailbox := func(arg string) bool { return mailboxcmd.NamesMailbox(arg) && queuePrefix(arg) == "" }
			if !purge && !slices.ContainsFunc(args, namesMailbox) {
				req := wire.Action{Action: RemoveAction.Name, Filter: &wire.Filter{State: wire.StateMailbox}, Reason: reason}
				return ActOnArgs(a, c, RemoveAction, req, args)
			}
			if reason != "" {
				return cli.Usagef("--reason applies only to messages")
			}
			for _, arg := range args {
				if err := mailboxcmd.Remove(a, c, arg, purge, yes); err != nil {
					return err
				}
			}
			return nil
		},
	}
	c.Flags().StringVar(&reason, "reason", "", "reason to record in the audit log, for messages")
	c.Flags().BoolVar(&purge, "purge", false, "delete the mailbox and its mail at once, irreversibly")
	cli.AddYesFlag(c, &yes)
	return c
}
