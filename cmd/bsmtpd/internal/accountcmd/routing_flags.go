package accountcmd

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/mail/nexthop"
)

// routePasswordFlags holds the names of the files with the passwords of a route and a fallback route.
type routePasswordFlags struct{ passwordFile, fallbackPasswordFile string }

const (
	routeHelp    = "mail server to deliver to, as " + nexthop.Syntax + "; \"bsmtpd account route --help\" lists the options"
	passwordHelp = "read the password for the route's USER from the first line of `FILE`, or of standard input for -"
)

func (f *routePasswordFlags) addTo(c *cobra.Command) {
	c.Flags().StringVar(&f.passwordFile, "route-password-file", "", passwordHelp)
	c.Flags().StringVar(&f.fallbackPasswordFile, "fallback-route-password-file", "", "like --route-password-file, for the fallback route")
}

// read returns the passwords in the files that the flags name.
func (f *routePasswordFlags) read(a *cli.App) (route, fallback string, err error) {
	if f.passwordFile == "-" && f.fallbackPasswordFile == "-" {
		return "", "", cli.Usagef("only one password can be read from standard input")
	}
	if route, err = readRoutePassword(a, "--route-password-file", f.passwordFile); err == nil {
		fallback, err = readRoutePassword(a, "--fallback-route-password-file", f.fallbackPasswordFile)
	}
	return route, fallback, err
}

// readRoutePassword returns the password in a file, or "" if no file is named.
func readRoutePassword(a *cli.App, flag, file string) (password string, err error) {
	if file == "" {
		return "", nil
	}
	in, err := a.Open(file)
	if err == nil {
		defer in.Close()
		password, err = cli.ReadPassword(in)
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w", flag, err)
	}
	return password, nil
}

// routingFlags holds a domain's flags for subdomains, backup MX, the fallback route and route passwords.
type routingFlags struct {
	fallback             string
	subdomains, backupMX bool
	passwords            routePasswordFlags
}

func (f *routingFlags) addTo(c *cobra.Command) {
	f.passwords.addTo(c)
	c.Flags().StringVar(&f.fallback, "fallback-route", "", "mail server to try when the route is unreachable, in the format of --route")
	c.Flags().BoolVar(&f.backupMX, "backup-mx", false, "this service is the domain's backup MX, so its MX records may prefer other servers; --backup-mx=false turns this off")
	c.Flags().BoolVar(&f.subdomains, "subdomains", false, "also accept mail for all subdomains; --subdomains=false turns this off")
}

// check validates the flags before the server does, so that a typo is reported as a usage error.
func (f *routingFlags) check() error {
	if _, err := nexthop.Parse(f.fallback); err != nil {
		return cli.Usagef("--fallback-route: %v", err)
	}
	return nil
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
	if valueOf(d.BackupMX) {
		text.WriteString(" as backup MX")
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
