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
		FallbackRoute: fallbackToWire(a.FallbackRoute), RelayNetworks: directory.FormatRelayNetworks(a.RelayNetworks), RADIUSNames: a.RADIUSNames,
		SendAs: a.SendAs, Allowance: (*wire.Allowance)(a.Allowance), WhenFull: string(a.WhenFull),
	}
	if a.OutageNotice != directory.OutageDefault {
		out.OutageNotice = new(string(a.OutageNotice))
	}
	if a.NoLoginAddress {
		out.LoginAddress = new(false)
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
		SendAs: directory.SendAsToASCII(w.SendAs), NoLoginAddress: w.LoginAddress != nil && !*w.LoginAddress, Allowance: (*directory.Allowance)(w.Allowance),
		WhenFull: directory.WhenFull(w.WhenFull),
	}
	setIfGiven(&a.OutageNotice, w.OutageNotice)
	var err error
	if a.Addresses, err = parseAddrs(w.Addresses); err != nil {
		return a, endpoint.Invalid(err)
	}
	if a.Route, err = nexthop.Parse(w.Route); err != nil {
		return a, endpoint.Invalid(mail.InField("route", err))
	}
	if err := patchAccountRouting(&a, &wire.AccountPatch{FallbackRoute: w.FallbackRoute, RelayNetworks: &w.RelayNetworks, RADIUSNames: &w.RADIUSNames,
		RoutePassword: w.RoutePassword, FallbackRoutePassword: w.FallbackRoutePassword}); err != nil {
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
			return nil, mail.InField("addresses", fmt.Errorf("%q is not an IP address", s))
		}
		out = append(out, ip.Unmap())
	}
	return out, nil
}

func domainToWire(d *directory.Domain) wire.Domain {
	out := wire.Domain{Name: d.Name, Login: d.Login, Route: d.Route.String(), Kind: string(d.Kind), Addresses: d.Addresses,
		Created: d.Created.Std(), Changed: d.Changed.Std(), Version: d.Version, FallbackRoute: fallbackToWire(d.FallbackRoute),
		AddressRoutes: endpoint.AddressRoutes(d)}
	if d.Subdomains {
		out.Subdomains = new(true)
	}
	if d.BackupMX {
		out.BackupMX = new(true)
	}
	return out
}

// domainFromWire parses and validates a domain. It copies the routing settings that w omits from old, which may be nil.
func domainFromWire(w *wire.Domain, old *directory.Domain) (directory.Domain, error) {
	d := directory.Domain{Name: mail.Domain(idn.ToASCII(string(w.Name))), Login: w.Login, Kind: directory.DomainKind(w.Kind), Addresses: w.Addresses}
	if old != nil { // the client may predate these settings
		d.Subdomains, d.BackupMX, d.FallbackRoute = old.Subdomains, old.BackupMX, old.FallbackRoute
	}
	err := patchDomainRouting(&d, &wire.DomainPatch{Route: &w.Route, FallbackRoute: w.FallbackRoute, Subdomains: w.Subdomains, BackupMX: w.BackupMX,
		RoutePassword: w.RoutePassword, FallbackRoutePassword: w.FallbackRoutePassword})
	if err == nil {
		d.AddressRoutes, err = addressRoutesFromWire(w.AddressRoutes)
	}
	if old != nil && w.AddressRoutes == nil {
		d.AddressRoutes = old.AddressRoutes
	}
	if err == nil {
		d, err = directory.CheckDomain(d)
	}
	if err != nil {
		return d, endpoint.Invalid(err)
	}
	return d, nil
}
