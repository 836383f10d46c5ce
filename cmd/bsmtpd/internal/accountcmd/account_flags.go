package accountcmd

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// fieldFlags returns the fields that "account set" has flags for, or else "account add". The flags that add and remove
// an entry of a list are fields of their own.
func fieldFlags(isSet bool) (fields []wire.AccountField) {
	for _, f := range wire.AccountFields {
		if f.Name == "route" {
			f.Help = routeHelp + " " + f.Help
		}
		if isSet || !f.SetOnly {
			fields = append(fields, f)
		}
		if !isSet || f.Item == "" {
			continue
		}
		for _, verb := range []string{"add", "remove"} {
			fields = append(fields, wire.AccountField{
				Name: verb + "_" + f.Name, Syntax: f.Syntax, Flag: verb + "-" + f.Flag, Help: verb + " " + f.Item, Group: f.Group})
		}
	}
	return fields
}

// addFieldFlags adds the fieldFlags to a command.
func addFieldFlags(c *cobra.Command, isSet bool) {
	for _, f := range fieldFlags(isSet) {
		switch f.Syntax {
		case wire.SyntaxBool:
			c.Flags().Bool(f.Flag, false, f.Help)
		case wire.SyntaxList, wire.SyntaxLineList:
			c.Flags().StringArray(f.Flag, nil, f.Help)
		case wire.SyntaxCommaList:
			c.Flags().StringSlice(f.Flag, nil, f.Help)
		default:
			c.Flags().String(f.Flag, "", f.Help)
		}
		if isSet && f.Group != "" {
			cli.GroupFlags(c, f.Group, f.Flag)
		}
	}
}

// readFieldFlags copies the fieldFlags that were specified to a request.
func readFieldFlags(c *cobra.Command, request wire.AccountRecord) error {
	for _, f := range fieldFlags(true) {
		if !c.Flags().Changed(f.Flag) {
			continue
		}
		value, err := parseFieldFlag(&f, c.Flags().Lookup(f.Flag).Value)
		if err != nil {
			return err
		}
		wire.SetField(request, f.Name, value)
	}
	return nil
}

func parseFieldFlag(f *wire.AccountField, flag pflag.Value) (any, error) {
	if list, ok := flag.(pflag.SliceValue); ok {
		entries := list.GetSlice()
		if f.Syntax == wire.SyntaxLineList { // an empty value clears the list
			entries = slices.DeleteFunc(entries, func(s string) bool { return s == "" })
		}
		for _, entry := range entries {
			if err := checkFieldFlag(f, entry); err != nil {
				return nil, err
			}
		}
		return entries, nil
	}
	text := flag.String()
	switch {
	case f.Syntax == wire.SyntaxBool:
		return text == "true", nil
	case f.Syntax == wire.SyntaxSize:
		return cli.ParseQuota("--"+f.Flag, text)
	case text == "":
		return text, nil
	}
	return text, checkFieldFlag(f, text)
}

// checkFieldFlag validates a value before the server does, so that a typo is reported as a usage error.
func checkFieldFlag(f *wire.AccountField, value string) (err error) {
	if f.Choices != nil && !slices.Contains(f.Values(), value) {
		return cli.Usagef("--%s %s: use %s", f.Flag, value, strings.Join(f.Values(), ", "))
	}
	switch f.Name {
	case "addresses", "add_addresses", "remove_addresses":
		if _, err := netip.ParseAddr(value); err != nil {
			return cli.Usagef("address %q is not an IP address", value)
		}
	case "relay_networks", "add_relay_networks", "remove_relay_networks":
		if _, err := directory.ParseRelayNetwork(value); err != nil {
			return cli.Usagef("%v", err)
		}
	case "inactive":
		return cli.CheckInactive(value)
	case "contact":
		_, err = mail.ParseAddress(value)
	case "route", "fallback_route":
		_, err = nexthop.Parse(value)
	}
	if err != nil {
		return cli.Usagef("--%s: %v", f.Flag, err)
	}
	return nil
}

// accountSetFlags holds the flags of "bsmtpd account set" that are not simply the value of a field.
type accountSetFlags struct {
	active    bool
	passwords routePasswordFlags
	allowance allowanceFlags
}

// addTo adds all flags of "bsmtpd account set".
func (f *accountSetFlags) addTo(c *cobra.Command) {
	addFieldFlags(c, true)
	addFilterFlags(c)
	c.Flags().BoolVar(&f.active, "active", false, "enable the account and accept its mail again")
	f.passwords.addTo(c)
	cli.GroupFlags(c, wire.GroupDelivery, "route-password-file", "fallback-route-password-file")
	f.allowance.addTo(c)
}

// patch returns an account patch with the flags that were specified.
func (f *accountSetFlags) patch(a *cli.App, c *cobra.Command) (patch wire.AccountPatch, err error) {
	if err := cmp.Or(readFieldFlags(c, &patch), f.allowance.patch(c, &patch)); err != nil {
		return patch, err
	}
	if !cli.AnyFlagChanged(c) {
		return patch, cli.Usagef("no changes specified; see \"%s --help\"", c.CommandPath())
	}
	if f.active && patch.Inactive != nil {
		return patch, cli.Usagef("--active and --inactive are mutually exclusive")
	}
	if f.active {
		patch.Inactive = new("")
	}
	patch.RoutePassword, patch.FallbackRoutePassword, err = f.passwords.read(a)
	return patch, err
}
