package accountcmd

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func accountFind(a *cli.App) *cobra.Command {
	var limit int
	c := &cobra.Command{
		Use:   "find TEXT",
		Short: "Search for accounts and show their status",
		Long: `Search for accounts by email address, or by part of a login, name, reference, contact,
alias, domain, mailbox address or fixed IP address. Case is ignored, and so are accents in
a name. The exit code is 3 if nothing matches.`,
		Example: `  bsmtpd account find jansen
  bsmtpd account find kees@jansen.example`,
		Args: cli.ExactArgs("TEXT"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			t := a.Table(withName(a, "~NAME", "LOGIN", "~DOMAINS", "~ADDRESSES", a.Label(">QUEUED", ">WAITING"), ">QUOTA", "STATE")...)
			n, cursor := 0, ""
			if limit <= 0 {
				limit = math.MaxInt
			}
			for n < limit {
				page, err := cl.FindCustomers(c.Context(), args[0], client.Page{After: cursor, Limit: min(limit-n, 500)})
				if err != nil {
					return err
				}
				for _, customer := range page.Rows {
					if n++; !a.JSON() {
						t.Row(withName(a, customer.Name, string(customer.Login), formatDomains(&customer), strings.Join(customer.Addresses, " "),
							fmt.Sprint(customer.Messages), fmt.Sprintf("%.1f%%", customer.QuotaPercent), customerState(&customer))...)
					} else if err := a.PrintJSON(customer); err != nil {
						return err
					}
				}
				if cursor = page.Next; cursor == "" {
					break
				}
			}
			if n == 0 {
				return a.NoMatch("no account has %q in its login, name, reference, contact, domains or addresses", args[0])
			}
			defer a.NoteMore(cursor != "")
			return t.Flush()
		}),
	}
	c.Flags().IntVar(&limit, "limit", 100, "maximum number of results (0 for all)")
	return c
}

// withName adds the customer's name to the cells of a list of accounts. It follows the login, except in CSV, where the
// released columns keep their positions.
func withName(a *cli.App, name string, cells ...string) []string {
	if a.CSV() {
		return append(cells, name)
	}
	return slices.Insert(cells, 1, name)
}

func formatDomains(c *wire.Customer) string {
	var names []string
	for _, d := range c.Domains {
		names = append(names, string(d))
	}
	if c.More > 0 {
		names = append(names, fmt.Sprintf("and %d more", c.More))
	}
	return strings.Join(names, " ")
}

func customerState(c *wire.Customer) string {
	switch {
	case c.Inactive != "":
		return formatActive(c.Inactive)
	case c.Held:
		return "held"
	case c.Refuses:
		return "not accepting mail: " + c.Words
	case c.Failures > 0 && c.Messages > 0:
		return fmt.Sprintf("failing (%d): %s", c.Failures, c.Words)
	case !c.DownSince.IsZero():
		return fmt.Sprintf("taking no mail since %s: %s", output.Timestamp(c.DownSince), c.Words)
	case c.Words != "":
		return "mail deferred: " + c.Words
	case c.Heard && c.Online:
		return "online"
	case c.Heard:
		return "offline since " + output.Timestamp(c.Since)
	}
	return "never seen"
}
