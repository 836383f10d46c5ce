package accountcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func userPasskeys(a *cli.App) *cobra.Command {
	var reason string
	var remove bool
	c := &cobra.Command{
		Use: "passkeys USER", Short: "List or remove a user's passkeys",
		Long: `List a user's passkeys, which allow login without a password or 2FA code. Remove them if a
device is stolen. A password reset by anyone but the user also removes them.

` + principalHelp,
		Example: `  bsmtpd user passkeys person/anna
  bsmtpd user passkeys account/jansen --remove`,
		Args: cli.ExactArgs("USER"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			principal, err := resolvePrincipal(c.Context(), a, cl, args[0])
			if err != nil {
				return err
			}
			if remove {
				if err := cl.RevokePasskeys(c.Context(), principal, "", reason); err != nil {
					return err
				}
				return a.PrintResult(map[string]string{"who": args[0]}, "all passkeys removed for %s", args[0])
			}
			list := cli.List[wire.Passkey]{
				Columns: []string{"NAME", a.Label("ADDED", "SINCE"), a.Label("LAST USED", "USED")},
				Row: func(t *output.Table, p wire.Passkey) {
					t.Row(p.Name, output.Timestamp(p.Since), output.Timestamp(p.Used))
				},
				Empty:       fmt.Sprintf("%s has no passkeys", args[0]),
				FailIfEmpty: true,
			}
			return list.Print(a, cl.Passkeys(c.Context(), principal))
		}),
	}
	c.Flags().BoolVar(&remove, "remove", false, "remove all of the user's passkeys")
	cli.AddReasonFlag(c, &reason)
	return c
}
