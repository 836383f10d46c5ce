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
			for _, x := range p.Addresses {
				since := "-"
				if !x.Since.IsZero() {
					since = x.Since.Format(time.DateOnly)
				}
				t.Row(x.Node, x.Address.String(), x.Name, x.For, share(x.Own), share(x.Forwards), since, exitState(&x))
			}
			return t.End()
		}),
	}
}

// share is a part of the mail for people: most of what a new address carries is less than a percent.
func share(part float64) string {
	if part > 0 && part < 0.1 {
		return fmt.Sprintf("%.1f%%", 100*part)
	}
	return fmt.Sprintf("%.0f%%", 100*part)
}

// exitState says how an address is.
func exitState(x *wire.PoolAddress) string {
	switch {
	case len(x.Why) > 0:
		return "BAD: " + strings.Join(x.Why, "; ")
	case x.Fault == "untried":
		return "reverse DNS not checked yet"
	}
	return "ok"
}
