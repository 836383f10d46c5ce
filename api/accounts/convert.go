package accounts

import (
	"context"
	"fmt"
	"net/netip"
	"reflect"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/nexthop"
)

// accountToWire copies each column of an account to the field with the same JSON name.
func accountToWire(a *directory.Account) wire.Account {
	out := wire.Account{Created: a.Created.Std(), Changed: a.Changed.Std(), Version: a.Version}
	rec := directory.Record{Account: *a}
	for f := range rec.Fields() {
		if !f.Value.IsZero() && out.Field(f.Name).IsValid() {
			wire.SetField(&out, f.Name, fieldToWire(f))
		}
	}
	return out
}

func fieldToWire(f directory.Field) any {
	if f.Name == loginAddressField {
		return !f.Value.Bool()
	}
	switch value := f.Value.Interface().(type) {
	case nexthop.Route:
		return value.String()
	case []netip.Prefix:
		return directory.FormatRelayNetworks(value)
	case []netip.Addr:
		var list []string
		for _, ip := range value {
			list = append(list, ip.String())
		}
		return list
	default:
		return value
	}
}

// loginAddressField is stored as its opposite, directory.Account.NoLoginAddress.
const loginAddressField = "login_address"

// fieldFromWire sets a column from a field of a request, which must not be a nil pointer.
func fieldFromWire(f directory.Field, value reflect.Value) (err error) {
	if f.Value.Kind() != reflect.Pointer {
		value = reflect.Indirect(value)
	}
	if f.Name == loginAddressField {
		f.Value.SetBool(!value.Bool())
		return nil
	}
	switch field := f.Value.Addr().Interface().(type) {
	case *nexthop.Route:
		if f.Name == "fallback_route" {
			return setFallback(field, new(value.String()))
		}
		*field, err = nexthop.Parse(value.String())
	case *[]netip.Prefix:
		*field, err = directory.ParseRelayNetworks(value.Interface().([]string))
	case *[]netip.Addr:
		*field, err = parseAddrs(value.Interface().([]string))
	default:
		f.Value.Set(value.Convert(f.Value.Type()))
	}
	return mail.InField(f.Name, err)
}

// applyFields copies the fields that a request has to a, without validating the result. If replace is true, it clears
// the basic fields that the request omits. Other fields stay, because the client may predate them; kept reports whether
// any of them is set.
func applyFields(a *directory.Account, request wire.AccountRecord, replace bool) (kept bool, err error) {
	rec := directory.Record{Account: *a}
	for f := range rec.Fields() {
		value := request.Field(f.Name)
		switch {
		case value.IsValid() && !value.IsZero():
			if err := fieldFromWire(f, value); err != nil {
				return false, err
			}
		case replace && f.Basic:
			f.Value.SetZero()
		case !f.Value.IsZero():
			kept = true
		}
	}
	*a = rec.Account
	rec.Passwords.Apply(&a.Route, &a.FallbackRoute)
	a.Contact = normalizeContact(a.Contact)
	a.SendAs = directory.SendAsToASCII(a.SendAs)
	return kept, nil
}

// accountFromWire returns the valid account that results if w replaces old, which may be nil. It also returns the
// version of old if the account keeps any of its fields, or else directory.AnyVersion. Errors are mail.Invalid.
func (h *Handler) accountFromWire(ctx context.Context, w *wire.Account, old *directory.Account) (a directory.Account, version uint64, err error) {
	if old != nil {
		a = *old
	}
	kept, err := applyFields(&a, w, true)
	if err != nil {
		return a, 0, endpoint.Invalid(err)
	}
	h.Mailboxes.fillQuota(ctx, h.Node.Directory(), &a)
	if a, err = directory.CheckAccount(a); err != nil {
		return a, 0, endpoint.Invalid(err)
	}
	if kept {
		return a, old.Version, nil
	}
	return a, directory.AnyVersion, nil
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
