package accountcmd

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/mail/nexthop"
)

// routingFlags holds the flags for subdomains, fallback routes and relay networks.
type routingFlags struct {
	fallback                              string
	subdomains                            bool
	networks, addNetworks, removeNetworks []string
}

const fallbackHelp = "mail server to try when the route is unreachable, in the format of --route"

func (f *routingFlags) addToAccount(c *cobra.Command) {
	c.Flags().StringVar(&f.fallback, "fallback-route", "", fallbackHelp)
	c.Flags().StringSliceVar(&f.networks, "relay-network", nil, "network whose clients may relay as this account without a password, such as 192.0.2.0/24 (repeatable)")
}

func (f *routingFlags) addToDomain(c *cobra.Command) {
	c.Flags().StringVar(&f.fallback, "fallback-route", "", fallbackHelp)
	c.Flags().BoolVar(&f.subdomains, "subdomains", false, "also accept mail for all subdomains; --subdomains=false turns this off")
}

// check validates the flags before the server does, so that a typo is reported as a usage error.
func (f *routingFlags) check() error {
	if _, err := nexthop.Parse(f.fallback); err != nil {
		return cli.Usagef("--fallback-route: %v", err)
	}
	for _, list := range [][]string{f.networks, f.addNetworks, f.removeNetworks} {
		if _, err := directory.ParseRelayNetworks(list); err != nil {
			return cli.Usagef("%v", err)
		}
	}
	return nil
}

// ifChanged returns value if the flag was specified, and nil otherwise.
func ifChanged[T any](c *cobra.Command, flag string, value T) *T {
	if !c.Flags().Changed(flag) {
		return nil
	}
	return &value
}

// valueOf returns the value of an optional field, or the zero value if it is absent.
func valueOf[T any](field *T) T { return *cmp.Or(field, new(T)) }

// formatDomainLine describes a domain in the output of "bsmtpd account show".
func formatDomainLine(a *cli.App, d *wire.Domain) string {
	var text strings.Builder
	text.WriteString(string(d.Name))
	if valueOf(d.Subdomains) {
		text.WriteString(" and subdomains")
	}
	if d.Kind != "" {
		return text.String() + " (" + a.DisplayName(cli.DomainKindNames, d.Kind) + ")"
	}
	if d.Route != "" {
		text.WriteString(" via " + d.Route)
	}
	if d.FallbackRoute != nil {
		text.WriteString(", fallback " + *d.FallbackRoute)
	}
	return text.String()
}
