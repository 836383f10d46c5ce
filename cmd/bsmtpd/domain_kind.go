package main

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
)

const kindsHelp = `A domain is of one of three kinds. The mail of "push" goes to the customer's server. That of
"box" and "catch-all" is kept in the account's mailbox, where the customer collects it. A catch-all
takes every address. A box takes those of --addresses, the account's login and aliases, postmaster,
abuse and those that are forwarded; mail for others is refused.`

// kindFlags say what becomes of a domain's mail.
type kindFlags struct {
	kind                   string
	addresses, add, remove []string
}

func (f *kindFlags) addTo(c *cobra.Command) {
	c.Flags().StringVar(&f.kind, "kind", "", "push, box or catch-all (a new domain is push)")
	c.Flags().StringSliceVar(&f.addresses, "addresses", nil, "all that a box takes, as before the @, with commas between them")
}

func (f *kindFlags) check() error {
	if _, err := directory.ParseKind(f.kind); err != nil {
		return usagef("--kind: %v", err)
	}
	return nil
}

// patch adds what was given.
func (f *kindFlags) patch(c *cobra.Command, p *wire.DomainPatch) {
	p.AddAddresses, p.RemoveAddresses = f.add, f.remove
	if c.Flags().Changed("kind") {
		p.Kind = &f.kind
	}
	if c.Flags().Changed("addresses") {
		all := append([]string{}, f.addresses...) // none is a list, too
		p.Addresses = &all
	}
}

func kindOf(d *wire.Domain) string { return cmp.Or(d.Kind, directory.KindPush.String()) }

// takenBy says which addresses a box takes.
func takenBy(d *wire.Domain) string {
	const always = "the login and its aliases, postmaster, abuse, and what is forwarded"
	if len(d.Addresses) == 0 {
		return always
	}
	return strings.Join(d.Addresses, " ") + "; also " + always
}
