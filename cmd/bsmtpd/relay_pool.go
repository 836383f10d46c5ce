package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
)

func relayPool(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "pool",
		Short:   "Show the outbound source IPs and their blocklist status",
		Example: "  bsmtpd relay pool",
		Args:    exactly(),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			p, err := cl.RelayPool(c.Context())
			if err != nil {
				return err
			}
			if len(p.Missing) > 0 {
				a.note("incomplete list: node %s did not report its addresses; try again when it is reachable", harmless(strings.Join(p.Missing, ", ")))
			}
			if len(p.Open) > 0 {
				a.note("node %s has no relay.pool; its outbound mail uses delivery.source_addresses or the system's default address", harmless(strings.Join(p.Open, ", ")))
			}
			if a.json() {
				return a.line(p)
			}
			t := a.table("NODE", "ADDRESS", "NAME", a.label("PURPOSE", "FOR"), ">OWN", ">FORWARDS", "SINCE", "STATE")
			for _, x := range p.Addresses {
				since := "-"
				if !x.Since.IsZero() {
					since = x.Since.Format(time.DateOnly)
				}
				t.row(x.Node, x.Address.String(), x.Name, x.For, share(x.Own), share(x.Forwards), since, exitState(&x))
			}
			return t.end()
		},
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
