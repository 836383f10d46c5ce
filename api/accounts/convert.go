package accounts

import (
	"fmt"
	"net/netip"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/nexthop"
)

func accountToWire(a *directory.Account) wire.Account {
	out := wire.Account{
		Login: a.Login, Plan: string(a.Plan), Quota: a.Quota, Contact: a.Contact, Locale: string(a.Locale), Access: string(a.Access),
		Inactive: a.Inactive, Route: a.Route.String(), Aliases: a.Aliases, Filtered: a.Filtered,
		Created: a.Created.Std(), Changed: a.Changed.Std(), Version: a.Version,
		FallbackRoute: fallbackToWire(a.FallbackRoute), RelayNetworks: directory.FormatRelayNetworks(a.RelayNetworks),
	}
	for _, ip := range a.Addresses {
		out.Addresses = append(out.Addresses, ip.String())
	}
	return out
}

// accountFromWire parses and validates an account. Errors are mail.Invalid.
func accountFromWire(w *wire.Account) (directory.Account, error) {
	a := directory.Account{
		Login: w.Login, Plan: directory.Plan(w.Plan), Quota: w.Quota, Contact: normalizeContact(w.Contact), Locale: directory.Locale(w.Locale),
		Access: directory.Access(w.Access), Inactive: w.Inactive, Aliases: w.Aliases, Filtered: w.Filtered,
	}
	var err error
	if a.Addresses, err = parseAddrs(w.Addresses); err != nil {
		return a, endpoint.Invalid(err)
	}
	if a.Route, err = nexthop.Parse(w.Route); err != nil {
		return a, endpoint.Invalid(err)
	}
	if err := patchAccountRouting(&a, &wire.AccountPatch{FallbackRoute: w.FallbackRoute, RelayNetworks: &w.RelayNetworks}); err != nil {
		return a, endpoint.Invalid(err)
	}
	if a, err = directory.CheckAccount(a); err != nil {
		return a, endpoint.Invalid(err)
	}
	return a, nil
}

// normalizeContact converts an address to its stored form, with an ASCII domain. directory.CheckAccount validates
// it.
func normalizeContact(a mail.Address) mail.Address {
	return mail.Address(idn.AddressToASCII(string(a)))
}

func parseAddrs(list []string) ([]netip.Addr, error) {
	var out []netip.Addr
	for _, s := range list {
		ip, err := netip.ParseAddr(s)
		if err != nil {
			return nil, fmt.Errorf("%q is not an IP address", s)
		}
		out = append(out, ip.Unmap())
	}
	return out, nil
}

func domainToWire(d *directory.Domain) wire.Domain {
	out := wire.Domain{Name: d.Name, Login: d.Login, Route: d.Route.String(), Kind: string(d.Kind), Addresses: d.Addresses,
		Created: d.Created.Std(), Changed: d.Changed.Std(), Version: d.Version, FallbackRoute: fallbackToWire(d.FallbackRoute)}
	if d.Subdomains {
		out.Subdomains = new(true)
	}
	return out
}

func domainFromWire(w *wire.Domain) (directory.Domain, error) {
	d := directory.Domain{Name: mail.Domain(idn.ToASCII(string(w.Name))), Login: w.Login, Kind: directory.DomainKind(w.Kind), Addresses: w.Addresses}
	var err error
	if d.Route, err = nexthop.Parse(w.Route); err != nil {
		return d, endpoint.Invalid(err)
	}
	d.Subdomains = w.Subdomains != nil && *w.Subdomains
	if err := setFallback(&d.FallbackRoute, w.FallbackRoute); err != nil {
		return d, endpoint.Invalid(err)
	}
	if d, err = directory.CheckDomain(d); err != nil {
		return d, endpoint.Invalid(err)
	}
	return d, nil
}
