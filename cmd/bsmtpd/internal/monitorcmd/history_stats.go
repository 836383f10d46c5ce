package monitorcmd

import (
	"strconv"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// maxStatsDays is the longest period that the API reports.
const maxStatsDays = 366

func historyStats(a *cli.App) *cobra.Command {
	var account string
	var days int
	c := &cobra.Command{
		Use:   "stats",
		Short: "Count inbound mail by filter verdict and day",
		Long: `Count inbound mail for each day (UTC). A message counts once for each receiving account.
CLEAN includes unfiltered mail. REJECTED and DEFERRED count attempts that were refused for
any reason, such as an unknown recipient. The counts expire with the history.`,
		Example: `  bsmtpd history stats
  bsmtpd history stats --account jansen --days 30`,
		Args: cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			login, err := cli.ParseLogin(account)
			if err != nil {
				return err
			}
			if days < 1 || days > maxStatsDays {
				return cli.Usagef("--days %d: use 1 to %d", days, maxStatsDays)
			}
			stats, err := cl.FilterStats(c.Context(), login, days)
			if err != nil {
				return err
			}
			if a.JSON() {
				return a.PrintJSON(stats)
			}
			t := a.Table("DATE", ">CLEAN", ">TAGGED", ">QUARANTINED", ">REJECTED", ">DEFERRED")
			for _, d := range stats.Days {
				cells := []string{d.Date}
				for _, n := range []int64{d.Clean, d.Tagged, d.Quarantined, d.Rejected, d.Deferred} {
					cells = append(cells, strconv.FormatInt(n, 10))
				}
				t.Row(cells...)
			}
			return t.Flush()
		}),
	}
	c.Flags().StringVar(&account, "account", "", "count only this account's mail")
	c.Flags().IntVar(&days, "days", 14, "number of days, including today")
	return c
}
