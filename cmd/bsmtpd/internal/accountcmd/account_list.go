package accountcmd

import (
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func accountList(a *cli.App) *cobra.Command {
	var namesOnly bool
	c := &cobra.Command{
		Use:   "list",
		Short: "List accounts, sorted by login",
		Example: `  bsmtpd account list
  bsmtpd account list -o json | jq -r 'select(.inactive) | .login'`,
		Args: cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			list := cli.List[wire.Account]{
				Columns: []string{
					"LOGIN", "PLAN", "ACCESS", "~ADDRESSES", "~ROUTE", ">QUOTA", "LOCALE", "FILTERED", "STATE",
				},
				Row: func(t *output.Table, acc wire.Account) {
					t.Row(string(acc.Login), acc.Plan, acc.Access, strings.Join(acc.Addresses, " "), acc.Route,
						formatQuota(acc.Quota),
						acc.Locale, output.YesNo(acc.Filtered), formatActive(acc.Inactive))
				},
				Empty:     "there are no accounts; add one with \"bsmtpd account add LOGIN\"",
				NamesOnly: namesOnly,
				Name:      func(acc wire.Account) string { return string(acc.Login) },
			}
			return list.Print(a, cl.Accounts(c.Context(), client.Page{}))
		}),
	}
	c.Flags().BoolVarP(&namesOnly, "quiet", "q", false, "print logins only")
	return c
}
