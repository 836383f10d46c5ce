package accountcmd

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
)

const kindsHelp = `There are three kinds of domain:

  push        Mail is delivered to the customer's server.
  mailbox     Mail is stored in the account's mailbox. Valid recipients are those in
              --addresses, the account's login and aliases, postmaster, abuse and
              forwarded addresses. Other recipients are rejected.
  catch-all   Mail for any address is stored in the account's mailbox.`

// kindFlags holds the flags for a domain's kind and mailbox addresses.
type kindFlags struct {
	kind                   string
	addresses, add, remove []string
}

func (f *kindFlags) addTo(c *cobra.Command) {
	c.Flags().StringVar(&f.kind, "kind", "", "domain kind: push, mailbox or catch-all (default for new domains: push)")
	c.Flags().StringSliceVar(&f.addresses, "addresses", nil, "comma-separated local parts that a mailbox domain accepts")
}

// check validates --kind and replaces "mailbox" with the value that the API uses.
func (f *kindFlags) check() error {
	if strings.EqualFold(f.kind, "mailbox") {
		f.kind = string(directory.KindMailbox)
	}
	if _, err := directory.ParseKind(f.kind); err != nil {
		return cli.Usagef("--kind %s: use push, mailbox or catch-all", f.kind)
	}
	return nil
}

// patch adds the specified flags to p.
func (f *kindFlags) patch(c *cobra.Command, p *wire.DomainPatch) {
	p.AddAddresses, p.RemoveAddresses = f.add, f.remove
	if c.Flags().Changed("kind") {
		p.Kind = &f.kind
	}
	if c.Flags().Changed("addresses") {
		addresses := append([]string{}, f.addresses...) // an empty list must not be nil
		p.Addresses = &addresses
	}
}

func domainKind(d *wire.Domain) string { return cmp.Or(d.Kind, directory.KindPush.String()) }

// formatMailboxAddresses describes the addresses that a mailbox domain accepts.
func formatMailboxAddresses(d *wire.Domain) string {
	const implicit = "the login and its aliases, postmaster, abuse and forwarded addresses"
	if len(d.Addresses) == 0 {
		return implicit
	}
	return strings.Join(d.Addresses, " ") + "; also " + implicit
}
