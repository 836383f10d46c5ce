package accounts

import (
	"cmp"
	"fmt"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/nexthop"
)

// This file handles the settings that only operators may change: subdomains, backup MX, fallback routes, relay
// networks and RADIUS names.

// fallbackToWire returns a fallback route as text, or nil if none is set.
func fallbackToWire(r nexthop.Route) *string {
	if r == (nexthop.Route{}) {
		return nil
	}
	return new(r.String())
}

// setFallback parses text into route, unless text is nil.
func setFallback(route *nexthop.Route, text *string) (err error) {
	if text == nil {
		return nil
	}
	if *route, err = nexthop.Parse(*text); err != nil {
		return mail.InField("fallback_route", fmt.Errorf("fallback: %w", err))
	}
	return nil
}

func patchRelayNetworks(a *directory.Account, p *wire.AccountPatch) error {
	add, err := directory.ParseRelayNetworks(p.AddRelayNetworks)
	if err != nil {
		return mail.InField("relay_networks", err)
	}
	remove, err := directory.ParseRelayNetworks(p.RemoveRelayNetworks)
	if err != nil {
		return mail.InField("relay_networks", err)
	}
	networks := slices.Concat(a.RelayNetworks, add)
	for _, n := range remove {
		if !slices.Contains(networks, n) { // the operator must not believe that these clients can no longer relay
			return mail.InField("relay_networks", fmt.Errorf("%s is not a relay network of account %s; see: bsmtpd account show %[2]s", n, a.Login))
		}
	}
	a.RelayNetworks = addAndRemove(networks, nil, remove)
	return nil
}

func patchRADIUSNames(a *directory.Account, p *wire.AccountPatch) error {
	a.RADIUSNames = slices.Concat(a.RADIUSNames, p.AddRADIUSNames)
	for _, name := range p.RemoveRADIUSNames {
		matches := func(s string) bool { return directory.FoldRADIUSName(s) == directory.FoldRADIUSName(name) }
		if !slices.ContainsFunc(a.RADIUSNames, matches) {
			return mail.InField("radius_names", fmt.Errorf("%s is not a RADIUS name of account %s; see: bsmtpd account show %[2]s", name, a.Login))
		}
		a.RADIUSNames = slices.DeleteFunc(a.RADIUSNames, matches)
	}
	return nil
}

// patchDomainRouting applies a patch to a domain's routes, subdomains and backup MX setting.
func patchDomainRouting(d *directory.Domain, p *wire.DomainPatch) (err error) {
	if p.Route != nil {
		if d.Route, err = nexthop.Parse(*p.Route); err != nil {
			return mail.InField("route", err)
		}
	}
	if err := setFallback(&d.FallbackRoute, p.FallbackRoute); err != nil {
		return err
	}
	directory.RoutePasswords{Route: p.RoutePassword, Fallback: p.FallbackRoutePassword}.Apply(&d.Route, &d.FallbackRoute)
	d.Subdomains, d.BackupMX = *cmp.Or(p.Subdomains, &d.Subdomains), *cmp.Or(p.BackupMX, &d.BackupMX)
	return nil
}

// accountRouteWarning returns a warning if a stored route of the account may not work as it is written.
func accountRouteWarning(dir directory.Reader, login mail.Login) string {
	a, _ := dir.Account(login)
	if a == nil {
		return ""
	}
	return joinNotes(passwordWarning("account", string(login), a.Route, a.FallbackRoute), fallbackWarning(a, nil))
}

// domainRouteWarning is like accountRouteWarning, for a domain.
func domainRouteWarning(dir directory.Reader, name mail.Domain) string {
	d, _ := dir.Domain(name)
	if d == nil {
		return ""
	}
	return joinNotes(passwordWarning("domain", string(name), d.Route, d.FallbackRoute), domainFallbackWarning(dir, d), addressPasswordWarning(d))
}

// StricterFallback returns the result of directory.FallbackOf, and whether the route has made its TLS policy
// stricter than the configured one. d may be nil.
func StricterFallback(a *directory.Account, d *directory.Domain) (effective nexthop.Route, stricter bool) {
	effective = directory.FallbackOf(a, d)
	if effective.Host == "" {
		return effective, false
	}
	if d != nil && d.FallbackRoute.Host != "" {
		return effective, effective.TLS != d.FallbackRoute.TLS
	}
	return effective, effective.TLS != a.FallbackRoute.TLS
}

// fallbackWarning returns a warning if StricterFallback reports a stricter policy. d may be nil.
func fallbackWarning(a *directory.Account, d *directory.Domain) string {
	effective, stricter := StricterFallback(a, d)
	if !stricter {
		return ""
	}
	var owner string
	if d != nil {
		owner = "domain " + string(d.Name)
	} else {
		owner = "account " + string(a.Login)
	}
	warning := fmt.Sprintf("the fallback route of %s is used as %s, because it must be as secure as the route; its server must support TLS", owner, effective)
	if effective.TLS == nexthop.TLSVerify {
		warning += " and have a valid certificate, or the fallback route needs /pin=SHA256"
	}
	return warning
}

// domainFallbackWarning is fallbackWarning for a domain that has a fallback route of its own.
func domainFallbackWarning(dir directory.Reader, d *directory.Domain) string {
	if d.FallbackRoute.Host == "" {
		return ""
	}
	a, _ := dir.Account(d.Login)
	return fallbackWarning(a, d)
}

func passwordWarning(kind, name string, route, fallback nexthop.Route) (warning string) {
	if route.User != "" && route.Password == "" {
		warning = fmt.Sprintf("the route of %s %s has a user name but no password, so its mail waits; to set one: bsmtpd %[1]s set %[2]s --route-password-file FILE", kind, name)
	}
	if fallback.User != "" && fallback.Password == "" {
		warning = joinNotes(warning, fmt.Sprintf("the fallback route of %s %s has a user name but no password, so it cannot be used; to set one: bsmtpd %[1]s set %[2]s --fallback-route-password-file FILE", kind, name))
	}
	return warning
}

// checkSubdomains refuses the subdomains of a public suffix, which would capture the mail for unrelated domains.
// The check is not part of the replicated command, because the Public Suffix List differs between builds.
func checkSubdomains(d *directory.Domain) error {
	if d.Subdomains && idn.IsPublicSuffix(string(d.Name)) {
		return mail.Failf(mail.Invalid, "domain %s is a public suffix, so its subdomains belong to others and cannot be accepted", d.Name)
	}
	return nil
}

// dropFormerFallback is like dropFormerRoute, for the fallback route.
func dropFormerFallback(d, old *directory.Domain) string {
	if !d.DropFormerFallback(old) {
		return ""
	}
	return fmt.Sprintf("domain %s no longer has the fallback route %s of its former owner %s; to set one: bsmtpd domain set %[1]s --fallback-route HOST",
		d.Name, old.FallbackRoute, old.Login)
}
