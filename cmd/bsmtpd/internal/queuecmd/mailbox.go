package queuecmd

import (
	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/mailboxcmd"
	"bsmtpd/mail"
)

// MailboxCommand returns "bsmtpd mailbox".
func MailboxCommand(a *cli.App) *cobra.Command {
	return cli.Group("mailbox", "Manage mail stored in customer mailboxes", "",
		mailboxList(a), mailboxShow(a), mailboxRemove(a), mailboxcmd.ImportCommand(a), mailboxcmd.ExportCommand(a))
}

func mailboxList(a *cli.App) *cobra.Command {
	var idsOnly bool
	c := &cobra.Command{
		Use:   "list [LOGIN]",
		Short: "List the messages in one mailbox or in all mailboxes",
		Example: `  bsmtpd mailbox list jansen
  bsmtpd mailbox list -o json`,
		Args: cli.OptionalArgs("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			f := FilterFlags{state: wire.StateMailbox}
			if len(args) == 1 {
				f.account = args[0]
			}
			n, err := listMessages(c.Context(), a, &f, idsOnly, 0)
			if err == nil && n == 0 && !a.JSON() && !idsOnly {
				a.Note("no messages")
			}
			return err
		},
	}
	c.Flags().BoolVarP(&idsOnly, "quiet", "q", false, "print queue IDs only")
	return c
}

func mailboxShow(a *cli.App) *cobra.Command {
	var headersOnly bool
	c := &cobra.Command{
		Use:   "show ID",
		Short: "Print a raw message",
		Long: `Print a message from a mailbox or a queue exactly as it is stored. This requires an admin
token. On a terminal, control characters are sanitized.`,
		Example: `  bsmtpd mailbox show 000000000S002
  bsmtpd mailbox show --headers 000000000S002
  bsmtpd mailbox show 000000000S002 > message.eml`,
		Args: cli.ExactArgs("ID"),
		RunE: func(c *cobra.Command, args []string) error {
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
	c := &cobra.Command{
		Use:     "remove ID...",
		Short:   "Remove messages; \"bsmtpd queue requeue\" can restore them for 72 hours by default",
		Example: "  bsmtpd mailbox remove 000000000S002",
		Args:    cli.OneOrMoreArgs("ID"),
		RunE: func(c *cobra.Command, args []string) error {
			return ActOnArgs(a, c, RemoveAction, wire.Action{Action: RemoveAction.Name, Reason: reason}, args)
		},
	}
	c.Flags().StringVar(&reason, "reason", "", "reason to record in the audit log")
	return c
}
