package relaycmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/mail"
)

func port25CloseLine(a *cli.App) *cobra.Command {
	var req wire.CloseLine
	c := &cobra.Command{
		Use:   "close-line LOGIN CASE --reason TEXT",
		Short: "Close the ADSL line of a customer whose abuse case is overdue",
		Long: `Close the ADSL line of a customer who has not resolved an abuse case by its deadline. The
line's sessions are disconnected, and FreeRADIUS refuses its logins. The customer is
notified. Their mail is still accepted, and does not expire while the line is closed.

The line stays closed until you run "bsmtpd port25 reopen-line" or close the case.`,
		Example: `  bsmtpd port25 close-line jansen 1 --reason "still an open relay after two reminders"`,
		Args:    cli.ExactArgs("LOGIN", "CASE"),
		RunE: withCase(a, func(c *cobra.Command, args []string, cl *client.Client, login mail.Login, number int) error {
			if err := cl.CloseLine(c.Context(), login, number, req); err != nil {
				return withForceHint(err)
			}
			return a.PrintResult(req, "line of account %s closed; to check that its sessions have ended, run: bsmtpd port25 show %[1]s", login)
		}),
	}
	c.Flags().StringVar(&req.Reason, "reason", "", "reason, shown to the customer and recorded in the audit log")
	c.Flags().BoolVar(&req.Force, "force", false, "close the line even if the customer is not overdue")
	return c
}

// withForceHint adds the flag to an error that offers to proceed anyway. The server's message names no flag, because
// the portal shows it too.
func withForceHint(err error) error {
	if mail.CodeOf(err) == mail.CodeConfirmationRequired {
		return fmt.Errorf("%w with --force", err)
	}
	return err
}

func port25ReopenLine(a *cli.App) *cobra.Command {
	var req wire.ReopenLine
	c := &cobra.Command{
		Use:   "reopen-line LOGIN --reason TEXT",
		Short: "Reopen a closed ADSL line",
		Long: `Let the customer of a closed ADSL line connect again. The abuse case and its other blocks
remain, and the customer gets five more business days to resolve it.`,
		Example: `  bsmtpd port25 reopen-line jansen --reason "the customer has shut down the server"`,
		Args:    cli.ExactArgs("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			if req.Reason == "" {
				return cli.Usagef("--reason is required; it is recorded in the audit log")
			}
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			if err := cl.ReopenLine(c.Context(), login, req); err != nil {
				return err
			}
			return a.PrintResult(req, "line of account %s reopened; its case is still open", login)
		},
	}
	cli.AddReasonFlag(c, &req.Reason)
	return c
}
