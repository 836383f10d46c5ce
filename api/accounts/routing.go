package accounts

import (
	"fmt"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/nexthop"
)

// This file handles the settings that only operators may change: subdomains, fallback routes and relay networks.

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
		return fmt.Errorf("fallback: %w", err)
	}
	return nil
}

// patchAccountRouting applies a patch to an account's fallback route and relay networks.
func patchAccountRouting(a *directory.Account, p *wire.AccountPatch) error {
	list := directory.FormatRelayNetworks(a.RelayNetworks)
	if p.RelayNetworks != nil {
		list = *p.RelayNetworks
	}
	networks, err := directory.ParseRelayNetworks(slices.Concat(list, p.AddRelayNetworks))
	if err != nil {
		return err
	}
	remove, err := directory.ParseRelayNetworks(p.RemoveRelayNetworks)
	if err != nil {
		return err
	}
	for _, n := range remove {
		if !slices.Contains(networks, n) { // the operator must not believe that these clients can no longer relay
			return fmt.Errorf("%s is not a relay network of account %s; see: bsmtpd account show %[2]s", n, a.Login)
		}
	}
	a.RelayNetworks = addAndRemove(networks, nil, remove)
	return setFallback(&a.FallbackRoute, p.FallbackRoute)
}

// inheritRouting copies the existing account's fallback route and relay networks to a PUT request that omits them,
// because the client may predate them. It returns the record version that it copied from, or directory.AnyVersion.
func (h *Handler) inheritRouting(w *wire.Account) (version uint64) {
	login, _ := mail.ParseLogin(string(w.Login))
	old, _ := h.Node.Directory().Account(login) // the write reports an invalid login, and replaces a damaged record
	version = directory.AnyVersion
	if old != nil && w.FallbackRoute == nil && old.FallbackRoute != (nexthop.Route{}) {
		w.FallbackRoute, version = fallbackToWire(old.FallbackRoute), old.Version
	}
	if old != nil && w.RelayNetworks == nil && len(old.RelayNetworks) > 0 {
		w.RelayNetworks, version = directory.FormatRelayNetworks(old.RelayNetworks), old.Version
	}
	return version
}

// inheritDomainRouting copies the settings that a PUT request omits from old to d. old may be nil.
func inheritDomainRouting(d, old *directory.Domain, w *wire.Domain) {
	if old != nil && w.Subdomains == nil {
		d.Subdomains = old.Subdomains
	}
	if old != nil && w.FallbackRoute == nil {
		d.FallbackRoute = old.FallbackRoute
	}
}

// checkSubdomains refuses the subdomains of a public suffix, which would capture the mail for unrelated domains.
// The check is not part of the replicated command, because the Public Suffix List differs between builds.
func checkSubdomains(d *directory.Domain) error {
	if d.Subdomains && idn.IsPublicSuffix(string(d.Name)) {
		return mail.Fail(mail.Invalid, fmt.Sprintf("domain %s is a public suffix, so its subdomains belong to others and cannot be accepted", d.Name))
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
