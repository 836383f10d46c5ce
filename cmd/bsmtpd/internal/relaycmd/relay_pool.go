package relaycmd

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func relayPool(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "pool",
		Short:   "Show the outbound source IPs and their blocklist status",
		Example: "  bsmtpd relay pool",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			p, err := cl.RelayPool(c.Context())
			if err != nil {
				return err
			}
			if len(p.Missing) > 0 {
				a.Note("incomplete list: node %s did not report its addresses; try again when it is reachable", output.Sanitize(strings.Join(p.Missing, ", ")))
			}
			if len(p.Open) > 0 {
				a.Note("node %s has no relay.pool; its outbound mail uses delivery.source_addresses or the system's default address", output.Sanitize(strings.Join(p.Open, ", ")))
			}
			if a.JSON() {
				return a.PrintJSON(p)
			}
			t := a.Table("NODE", "ADDRESS", "NAME", a.Label("PURPOSE", "FOR"), ">OWN", ">FORWARDS", "SINCE", "STATE")
			for _, addr := range p.Addresses {
				since := "-"
				if !addr.Since.IsZero() {
					since = addr.Since.Format(time.DateOnly)
				}
				t.Row(addr.Node, addr.Address.String(), addr.Name, addr.For, formatPercent(addr.Own), formatPercent(addr.Forwards), since, formatSourceIPState(&addr))
			}
			return t.Flush()
		}),
	}
}

// formatPercent formats a fraction as a percentage. Values below 10% get a decimal place, because a new source IP
// often carries less than 1% of the mail.
func formatPercent(fraction float64) string {
	if fraction > 0 && fraction < 0.1 {
		return fmt.Sprintf("%.1f%%", 100*fraction)
	}
	return fmt.Sprintf("%.0f%%", 100*fraction)
}

// formatSourceIPState describes the health of a source IP.
func formatSourceIPState(addr *wire.PoolAddress) string {
	switch {
	case len(addr.Why) > 0:
		return "BAD: " + strings.Join(addr.Why, "; ")
	case addr.Fault == "untried":
		return "reverse DNS not checked yet"
	}
	return "ok"
}
