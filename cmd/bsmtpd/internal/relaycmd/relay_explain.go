package relaycmd

import (
	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/accountcmd"
	"bsmtpd/cmd/bsmtpd/internal/cli"
)

func relayExplain(a *cli.App) *cobra.Command {
	var locale string
	c := &cobra.Command{
		Use:   "explain ADDRESS|DOMAIN|LOGIN|SERVER|ID",
		Short: "Diagnose problems with a customer's outbound mail",
		Long: `Explain why a customer's outbound mail is not being delivered. The report shows the
customer's account, whether it can relay, which of its servers are throttled (suspect) or
blocked and why, any limits reached and when they reset, recent rejections, and queued mail
with the remote servers' replies. Problems are listed first.

ADDRESS is the sender's email address. SERVER is the IP address of the customer's server,
or its sending account (LOGIN/NAME).

ID is a queued message's queue ID (see "bsmtpd queue list") or its Message-ID header. The
exit code is 0 even if problems are found.`,
		Example: `  bsmtpd relay explain info@jansen.example
  bsmtpd relay explain 192.0.2.10
  bsmtpd relay explain jansen --customer-text nl
  bsmtpd relay explain 000000001C000
  bsmtpd relay explain "<20261222.4711@mail.jansen.example>"`,
		Args: cli.ExactArgs("ADDRESS|DOMAIN|LOGIN|SERVER|ID"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			if locale != "" && locale != "en" && locale != "nl" {
				return cli.Usagef("--customer-text %s: use en or nl", locale)
			}
			e, err := cl.ExplainRelayTo(c.Context(), args[0], locale)
			if err != nil {
				return err
			}
			if a.JSON() {
				return a.PrintJSON(e)
			}
			return accountcmd.ShowExplain(a, &wire.Explain{Login: e.Account, Verdict: e.Verdict, Summary: e.Summary, Says: e.Says, Checks: e.Checks}, true)
		}),
	}
	c.Flags().StringVar(&locale, "customer-text", "", accountcmd.CustomerTextHelp)
	return c
}
