package accountcmd

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// domainAddresses holds the address arguments that are in one domain.
type domainAddresses struct {
	domain    mail.Domain
	addresses []string
}

// groupByDomain parses address arguments, which may also be separated by commas.
func groupByDomain(args []string) (groups []domainAddresses, err error) {
	for s := range strings.FieldsSeq(strings.ReplaceAll(strings.Join(args, " "), ",", " ")) {
		a, err := mail.ParseAddress(idn.AddressToASCII(s))
		if err != nil || a.Domain() == "" {
			return nil, cli.Usagef("%q is not an address such as bob@jansen.example; for a whole domain: bsmtpd domain route DOMAIN ROUTE", s)
		}
		i := slices.IndexFunc(groups, func(g domainAddresses) bool { return g.domain == a.Domain() })
		if i < 0 {
			i, groups = len(groups), append(groups, domainAddresses{domain: a.Domain()})
		}
		groups[i].addresses = append(groups[i].addresses, string(a))
	}
	if len(groups) == 0 {
		return nil, cli.Usagef("specify at least one address")
	}
	return groups, nil
}

func addressRouteAdd(a *cli.App) *cobra.Command {
	var flags routeFlags
	var route string
	c := &cobra.Command{
		Use:   "add ADDRESS... --to ROUTE",
		Short: "Test a route for single addresses and apply it if the test passes",
		Long: `Send the mail for some addresses to another server than the rest of their domain (split
delivery). The route also applies with a +tag, and in a mailbox domain. It replaces any
route that the addresses had, and has no fallback. See "bsmtpd domain route --help" for
the syntax of ROUTE and for the test.`,
		Example: "  bsmtpd domain route add bob@jansen.example eva@jansen.example --to jansen-example.mail.protection.outlook.com/verify",
		Args:    cli.OneOrMoreArgs("ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			groups, err := groupByDomain(args)
			if err != nil {
				return err
			}
			if route == "" {
				return cli.Usagef("--to is required; to remove a route: bsmtpd domain route remove ADDRESS")
			}
			req, cl, err := flags.request(a, route)
			for i := 0; i < len(groups) && err == nil; i++ {
				var result wire.RouteTestResult
				if result, err = cl.SetAddressRoute(c.Context(), groups[i].domain, wire.AddressRouteRequest{Addresses: groups[i].addresses, RouteRequest: req}); err == nil {
					err = printRouteTrial(a, formatAddresses(groups[i].addresses), &result)
				}
			}
			return err
		},
	}
	c.Flags().StringVar(&route, "to", "", "the server that receives the mail, as HOST[:PORT][/OPTION]...")
	flags.register(c)
	return c
}

// maxShownAddresses limits the addresses that a summary line names.
const maxShownAddresses = 5

func formatAddresses(list []string) string {
	if len(list) > maxShownAddresses {
		return strings.Join(list[:maxShownAddresses-1], ", ") + " and " + output.Plural(len(list)-maxShownAddresses+1, "other")
	}
	return strings.Join(list, ", ")
}

func addressRouteRemove(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "remove ADDRESS...",
		Short:   "Remove the route of single addresses, whose mail then follows their domain",
		Example: "  bsmtpd domain route remove bob@jansen.example",
		Args:    cli.OneOrMoreArgs("ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			groups, err := groupByDomain(args)
			if err != nil {
				return err
			}
			cl, err := a.Client()
			for i := 0; i < len(groups) && err == nil; i++ {
				if _, err = cl.SetAddressRoute(c.Context(), groups[i].domain, wire.AddressRouteRequest{Addresses: groups[i].addresses}); err == nil {
					a.Note("mail for %s is now handled like the rest of %s", output.Sanitize(formatAddresses(groups[i].addresses)), groups[i].domain)
				}
			}
			return err
		},
	}
}

// routedAddress is a row of "bsmtpd domain route list".
type routedAddress struct {
	Address string     `json:"address"`
	Login   mail.Login `json:"account"`
	Route   string     `json:"route"`
}

func routedAddresses(d *wire.Domain) (out []routedAddress) {
	for _, r := range d.AddressRoutes {
		for _, local := range r.Addresses {
			out = append(out, routedAddress{local + "@" + string(d.Name), d.Login, r.Route})
		}
	}
	return out
}

// formatAddressRoutes returns the cell of the address_routes column in a domain export.
func formatAddressRoutes(d *wire.Domain) string {
	var items []string
	for _, r := range routedAddresses(d) {
		items = append(items, r.Address+"="+r.Route)
	}
	return strings.Join(items, " ")
}

func addressRouteList(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list [DOMAIN]",
		Short:   "List the addresses that have a route of their own",
		Example: "  bsmtpd domain route list jansen.example",
		Args:    cli.OptionalArgs("DOMAIN"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			list := cli.List[routedAddress]{
				Columns: []string{"ADDRESS", "ACCOUNT", "ROUTE"},
				Row:     func(t *output.Table, r routedAddress) { t.Row(r.Address, string(r.Login), r.Route) },
				Empty:   `no address has a route of its own; add one with "bsmtpd domain route add ADDRESS --to ROUTE"`,
			}
			if len(args) > 0 {
				name, err := cli.ParseDomain(args[0])
				if err != nil {
					return err
				}
				d, err := cl.Domain(c.Context(), name)
				if err != nil {
					return err
				}
				return list.PrintSlice(a, routedAddresses(&d))
			}
			var rows []routedAddress
			for d, err := range cl.Domains(c.Context(), "", client.Page{}) {
				if err != nil {
					return err
				}
				rows = append(rows, routedAddresses(&d)...)
			}
			return list.PrintSlice(a, rows)
		}),
	}
}
