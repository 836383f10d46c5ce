package accountcmd

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func accountList(a *cli.App) *cobra.Command {
	var namesOnly bool
	var selection client.AccountSelection
	c := &cobra.Command{
		Use:   "list",
		Short: "List accounts, sorted by login",
		Long: `List accounts, sorted by login. An account must match all the flags that select.

An account is suspended if an import or "bsmtpd delivery suspend account/LOGIN" has stopped
its delivery. It is active if it is not suspended, inactive or moved to another cluster.`,
		Example: `  bsmtpd account list
  bsmtpd account list --state suspended --plan paid -q
  bsmtpd account list --partner acme --no-route`,
		Args:    cli.ExactArgs(),
		PreRunE: func(c *cobra.Command, _ []string) error { return checkSelection(c, selection) },
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			var suspended suspendedAccounts
			if !namesOnly && !a.JSON() && !a.CSV() { // scripts depend on the values of the CSV column
				suspended = listSuspended(c.Context(), cl)
			}
			list := cli.List[wire.Account]{
				Columns: withName(a, "~NAME", "LOGIN", "PLAN", "ACCESS", "~ADDRESSES", "~ROUTE", ">QUOTA", "LOCALE", "FILTERED", "STATE"),
				Row: func(t *output.Table, acc wire.Account) {
					t.Row(withName(a, valueOf(acc.Name), string(acc.Login), acc.Plan, acc.Access, strings.Join(acc.Addresses, " "), acc.Route,
						formatQuota(acc.Quota), acc.Locale, output.YesNo(acc.Filtered), suspended.formatState(&acc))...)
				},
				Empty:     "there are no accounts; add one with \"bsmtpd account add LOGIN\"",
				NamesOnly: namesOnly,
				Name:      func(acc wire.Account) string { return string(acc.Login) },
			}
			if selection != (client.AccountSelection{}) {
				list.Empty = "no accounts match"
			}
			return list.Print(a, cl.SelectAccounts(c.Context(), selection, client.Page{}))
		}),
	}
	c.Flags().BoolVarP(&namesOnly, "quiet", "q", false, "print logins only")
	c.Flags().StringVar(&selection.State, "state", "", "show only accounts in this state: active, inactive or suspended")
	c.Flags().StringVar(&selection.Plan, "plan", "", "show only accounts with this plan: free or paid")
	c.Flags().StringVar(&selection.Partner, "partner", "", "show only this partner's accounts")
	c.Flags().BoolVar(&selection.Full, "full", false, "show only accounts that reject or defer mail because of their quota")
	c.Flags().BoolVar(&selection.NoRoute, "no-route", false, "show only accounts with a domain whose mail has nowhere to go")
	return c
}

// AccountStates are the values of "bsmtpd account list --state".
var AccountStates = []string{"active", "inactive", "suspended"}

func checkSelection(c *cobra.Command, s client.AccountSelection) error {
	if s.State != "" && !slices.Contains(AccountStates, s.State) {
		return cli.Usagef("--state %s: use %s", s.State, strings.Join(AccountStates, ", "))
	}
	if s.Plan != "" && s.Plan != "free" && s.Plan != "paid" {
		return cli.Usagef("--plan %s: use free, paid", s.Plan)
	}
	return cli.RejectEmptyFlags(c, "state", "plan", "partner")
}

// suspendedAccounts holds the scopes of the delivery suspensions.
type suspendedAccounts map[string]bool

func listSuspended(ctx context.Context, cl *client.Client) suspendedAccounts {
	suspended := suspendedAccounts{}
	suspensions, _ := cl.Suspensions(ctx) // a partner may not list them
	for _, s := range suspensions {
		suspended[s.Scope] = true
	}
	return suspended
}

func (s suspendedAccounts) formatState(a *wire.Account) string {
	if a.Inactive == "" && s["account/"+string(a.Login)] {
		return "suspended"
	}
	return formatActive(a.Inactive)
}
