package accountcmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

func accountRoute(a *cli.App) *cobra.Command {
	return routeCommand(a, "LOGIN", "an account", "jansen", func(c *cobra.Command, cl *client.Client, name string, order wire.RouteOrder) (wire.RouteTrial, error) {
		login, err := cli.ParseLogin(name)
		if err != nil {
			return wire.RouteTrial{}, err
		}
		return cl.SetAccountRoute(c.Context(), login, order)
	})
}

// routeLook bounds how long a person waits to hear whether a route that was just taken is any good.
const routeLook = 5 * time.Second

// lookAt tries a route that an account has now, and warns if it leads to nobody. It refuses nothing: the server may be
// switched on tomorrow. Programs are spared the wait.
func lookAt(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login, route string) {
	if a.JSON() {
		return
	}
	bound, cancel := context.WithTimeout(ctx, routeLook)
	defer cancel()
	t, err := cl.SetAccountRoute(bound, login, wire.RouteOrder{Route: route, DryRun: true})
	switch {
	case bound.Err() != nil && ctx.Err() == nil:
		a.Note("warning: no response yet from a mail server at %s; to test again: bsmtpd account route %s %s --dry-run", output.Sanitize(route), login, cmp.Or(output.ShellQuote(route), "''"))
	case err != nil: // the route was taken; that it cannot be tried is not worth a word
	case t.Verdict == wire.Bad:
		for _, c := range t.Checks {
			if c.Verdict == wire.Bad {
				a.Note("warning: mail for %s is now routed to %s, but the route test failed: %s. %s", login, output.Sanitize(t.Route), output.Sanitize(c.Found), output.Sanitize(c.Advice))
				return
			}
		}
	}
}

func domainRoute(a *cli.App) *cobra.Command {
	return routeCommand(a, "DOMAIN", "a domain", "jansen.example", func(c *cobra.Command, cl *client.Client, name string, order wire.RouteOrder) (wire.RouteTrial, error) {
		d, err := cli.ParseDomain(name)
		if err != nil {
			return wire.RouteTrial{}, err
		}
		return cl.SetDomainRoute(c.Context(), d, order)
	})
}

func routeCommand(a *cli.App, noun, what, example string, set func(*cobra.Command, *client.Client, string, wire.RouteOrder) (wire.RouteTrial, error)) *cobra.Command {
	var order wire.RouteOrder
	c := &cobra.Command{
		Use:   "route " + noun + " ROUTE",
		Short: "Test a new route for " + what + " and apply it if the test passes",
		Long: `Connect to ROUTE, written as HOST[:PORT][/none|/require|/verify], and check that the
server accepts mail for the customer's domains. No mail is sent. If the test passes, the
route takes effect immediately. Otherwise nothing is changed and the exit code is 3.

STARTTLS is used if offered. /none disables it, /require enforces it, and /verify also
verifies the certificate. An empty ROUTE ("") removes the route.

Mail is delivered to the first of these that is set: the domain's route, the account's
route, or the account's first fixed IP address.`,
		Example: fmt.Sprintf("  bsmtpd %s route %s mail.jansen.example:2525\n  bsmtpd %[1]s route %[2]s mail.jansen.example --dry-run",
			map[string]string{"LOGIN": "account", "DOMAIN": "domain"}[noun], example),
		Args: cli.ExactArgs(noun, "ROUTE"),
		RunE: func(c *cobra.Command, args []string) error {
			if err := checkRoute(args[1]); err != nil {
				return err
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			order.Route = args[1]
			t, err := set(c, cl, args[0], order)
			if err != nil {
				return err
			}
			if a.JSON() {
				err = a.PrintJSON(t)
			} else {
				showChecks(a, t.Checks)
			}
			switch {
			case err != nil:
				return err
			case t.Taken:
				a.Note("mail for %s is now routed to %s", args[0], output.Sanitize(t.Route))
			case t.Verdict == wire.Bad:
				return a.NoMatch("nothing was changed; use --force to apply the route anyway")
			}
			return nil
		},
	}
	c.Flags().BoolVar(&order.DryRun, "dry-run", false, "test the route without applying it")
	c.Flags().BoolVar(&order.Anyway, "force", false, "apply the route even if the test fails, for example for a server that is not online yet")
	return c
}

// checkRoute finds a mistake in --route before the server does.
func checkRoute(s string) error {
	if _, err := directory.ParseRoute(s); err != nil {
		return cli.Usagef("--route: %v", err)
	}
	return nil
}
