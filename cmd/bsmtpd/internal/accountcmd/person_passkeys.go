package accountcmd

import (
	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func personPasskeys(a *cli.App) *cobra.Command {
	var reason string
	var forget bool
	c := &cobra.Command{
		Use: "passkeys USER", Short: "List or remove a user's passkeys",
		Long: `List a user's passkeys, which allow login without a password or 2FA code. Remove them if a
device is stolen or an unauthorized passkey may have been added. Changing the password
does not remove passkeys.

USER is person/NAME for staff and partners, or account/LOGIN for customers.`,
		Example: `  bsmtpd user passkeys person/anna
  bsmtpd user passkeys account/jansen --remove`,
		Args: cli.ExactArgs("USER"),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := a.Client()
			if err != nil {
				return err
			}
			if forget {
				if err := cl.DropPasskeys(c.Context(), args[0], "", reason); err != nil {
					return err
				}
				return a.PrintResult(map[string]string{"who": args[0]}, "all passkeys removed for %s", args[0])
			}
			t := a.Table("NAME", a.Label("ADDED", "SINCE"), a.Label("LAST USED", "USED"))
			n := 0
			for p, err := range cl.Passkeys(c.Context(), args[0]) {
				if err != nil {
					return err
				}
				if n++; a.JSON() {
					if err := a.PrintJSON(p); err != nil {
						return err
					}
					continue
				}
				t.Row(p.Name, output.Timestamp(p.Since), output.Timestamp(p.Used))
			}
			if n == 0 {
				return a.NoMatch("%s has no passkeys", args[0])
			}
			return t.End()
		},
	}
	c.Flags().BoolVar(&forget, "remove", false, "remove all of the user's passkeys")
	c.Flags().StringVar(&reason, "reason", "", "reason to record in the audit log")
	return c
}
