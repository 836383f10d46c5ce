package accountcmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

func accountRoute(a *cli.App) *cobra.Command {
	return routeCommand(a, "LOGIN", "an account", "jansen", func(c *cobra.Command, cl *client.Client, name string, req wire.RouteRequest) (wire.RouteTestResult, error) {
		login, err := cli.ParseLogin(name)
		if err != nil {
			return wire.RouteTestResult{}, err
		}
		return cl.SetAccountRoute(c.Context(), login, req)
	})
}

// routeTestTimeout limits how long the user waits for the test of a route that was just saved.
const routeTestTimeout = 5 * time.Second

// warnIfRouteFails tests an account's newly saved route and warns if the test fails. A failure is not an error,
// because the server may come online later. The test is skipped for JSON output, so that scripts do not wait.
func warnIfRouteFails(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login, route string) {
	if a.JSON() {
		return
	}
	testCtx, cancel := context.WithTimeout(ctx, routeTestTimeout)
	defer cancel()
	result, err := cl.SetAccountRoute(testCtx, login, wire.RouteRequest{Route: route, DryRun: true})
	switch {
	case testCtx.Err() != nil && ctx.Err() == nil:
		a.Note("warning: no response yet from a mail server at %s; to test again: bsmtpd account route %s %s --dry-run", output.Sanitize(route), login, cmp.Or(output.ShellQuote(route), "''"))
	case err != nil: // the route is saved, and the test is optional
	case result.Verdict == wire.Bad:
		for _, c := range result.Checks {
			if c.Verdict == wire.Bad {
				a.Note("warning: mail for %s is now routed to %s, but the route test failed: %s. %s", login, output.Sanitize(result.Route), output.Sanitize(c.Found), output.Sanitize(c.Advice))
				break
			}
		}
	}
	for _, c := range result.Checks {
		if c.Name == "override" && c.Verdict == wire.Warn {
			a.Note("warning: %s. %s", output.Sanitize(c.Found), output.Sanitize(c.Advice))
		}
	}
}

func domainRoute(a *cli.App) *cobra.Command {
	c := routeCommand(a, "DOMAIN", "a domain", "jansen.example", func(c *cobra.Command, cl *client.Client, name string, req wire.RouteRequest) (wire.RouteTestResult, error) {
		d, err := cli.ParseDomain(name)
		if err != nil {
			return wire.RouteTestResult{}, err
		}
		return cl.SetDomainRoute(c.Context(), d, req)
	})
	c.AddCommand(addressRouteAdd(a), addressRouteRemove(a), addressRouteList(a))
	return c
}

const routeLongHelp = `Connect to ROUTE and check that the server accepts mail for the customer's domains. No
mail is sent. If the test passes, the route takes effect immediately. Otherwise nothing is
changed and the exit code is 3. An empty ROUTE ("") removes the route.

ROUTE is ` + nexthop.Syntax + `

  smtps://        implicit TLS, on port 465 by default
  lmtp://         LMTP, on port 24 by default; lmtps:// adds implicit TLS (operators only)
  USER@           log in; the password is cleared if the host or user changes, or if
                  /session is added or removed
  /opportunistic  use STARTTLS if offered (the default; with USER@, it is /verify)
  /none           never use STARTTLS
  /require        require TLS, with any certificate
  /verify         require TLS with a valid certificate for HOST
  /pin=SHA256     require this certificate or public key; --dry-run shows it (repeatable)
  /cert=NAME      present this client certificate from the configuration (operators only)
  /messages=N     send at most N messages per connection
  /connections=N  open at most N connections at a time (1 to 50), and never more than
                  delivery.connections_per_account; 1 also keeps the order of arrival
  /session        connect to the address of the customer's current RADIUS session; needs
                  /pin or /verify

Mail is delivered to the first of these that is set: the address's route, the domain's
route, the account's route, or the account's first fixed IP address.`

func routeCommand(a *cli.App, argName, noun, example string, set func(*cobra.Command, *client.Client, string, wire.RouteRequest) (wire.RouteTestResult, error)) *cobra.Command {
	var flags routeFlags
	c := &cobra.Command{
		Use:   "route " + argName + " ROUTE",
		Short: "Test a new route for " + noun + " and apply it if the test passes",
		Long:  routeLongHelp,
		Example: fmt.Sprintf("  bsmtpd %s route %s mail.jansen.example:2525\n  bsmtpd %[1]s route %[2]s mail.jansen.example --dry-run",
			map[string]string{"LOGIN": "account", "DOMAIN": "domain"}[argName], example),
		Args: cli.ExactArgs(argName, "ROUTE"),
		RunE: func(c *cobra.Command, args []string) error {
			req, cl, err := flags.request(a, args[1])
			if err != nil {
				return err
			}
			result, err := set(c, cl, args[0], req)
			if err != nil {
				return err
			}
			return printRouteTrial(a, args[0], &result)
		},
	}
	flags.register(c)
	return c
}

// routeFlags holds the flags of the commands that test and apply a route.
type routeFlags struct {
	passwordFile  string
	dryRun, force bool
}

func (f *routeFlags) register(c *cobra.Command) {
	c.Flags().StringVar(&f.passwordFile, "route-password-file", "", passwordHelp)
	c.Flags().BoolVar(&f.dryRun, "dry-run", false, "test the route without applying it")
	c.Flags().BoolVar(&f.force, "force", false, "apply the route even if the test fails, for example for a server that is not online yet")
}

// request validates route, and returns the request for it and the client to send it with.
func (f *routeFlags) request(a *cli.App, route string) (req wire.RouteRequest, cl *client.Client, err error) {
	req = wire.RouteRequest{Route: route, DryRun: f.dryRun, Anyway: f.force}
	if err := checkRoute(route); err != nil {
		return req, nil, err
	}
	if cl, err = a.Client(); err == nil {
		req.RoutePassword, err = readRoutePassword(a, "--route-password-file", f.passwordFile)
	}
	return req, cl, err
}

// printRouteTrial prints the result of a route test for the mail of subject. It returns an error if the test failed
// and the route was not applied.
func printRouteTrial(a *cli.App, subject string, result *wire.RouteTestResult) error {
	if !a.JSON() {
		showChecks(a, result.Checks)
	} else if err := a.PrintJSON(result); err != nil {
		return err
	}
	switch {
	case result.Taken && result.Verdict == wire.Bad:
		a.Note("mail for %s is now routed to %s, but the route test failed, so it may not arrive", subject, output.Sanitize(result.Route))
	case result.Taken:
		a.Note("mail for %s is now routed to %s", subject, output.Sanitize(result.Route))
	case result.Verdict == wire.Bad:
		return a.NoMatch("nothing was changed; use --force to apply the route anyway")
	}
	return nil
}

// checkRoute validates --route locally, and returns a usage error if it is invalid.
func checkRoute(s string) error {
	if _, err := nexthop.Parse(s); err != nil {
		return cli.Usagef("--route: %v", err)
	}
	return nil
}
