package accounts

import (
	"fmt"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/mail/nexthop"
)

// formerAddressWarning names what still uses a former fixed address after an account was written as requested. old may
// be nil. Unreadable records are ignored.
func formerAddressWarning(dir directory.Reader, old, requested *directory.Account) string {
	if old == nil {
		return ""
	}
	stored, _ := dir.StoredAccount(old.Login)
	if stored == nil {
		return ""
	}
	var notes []string
	for _, r := range directory.Replacements(old.Addresses, stored.Addresses) {
		notes = append(notes, remainingUses(dir, stored, r.Old)...)
	}
	if old.Route.HadHost(requested.Route.Host) && stored.Route.HadHost(requested.Route.Host) {
		notes = append(notes, unusedRouteNote("route", requested.Route))
	}
	if old.FallbackRoute.HadHost(requested.FallbackRoute.Host) && stored.FallbackRoute.HadHost(requested.FallbackRoute.Host) {
		notes = append(notes, unusedRouteNote("fallback route", requested.FallbackRoute))
	}
	return joinNotes(notes...)
}

func unusedRouteNote(name string, r nexthop.Route) string {
	return fmt.Sprintf("the %s names the former address %s, which gets no mail; to use that address anyway, clear the %[1]s first", name, r.Host)
}

// remainingUses describes what has not followed an address that an account has just given up. Before
// directory.RenumberVersion, nothing follows.
func remainingUses(dir directory.Reader, a *directory.Account, former netip.Addr) (notes []string) {
	isFormer := func(r *nexthop.Route) bool { return r.Host == former.String() }
	if isFormer(&a.Route) || isFormer(&a.FallbackRoute) {
		notes = append(notes, fmt.Sprintf("a route of account %s still leads to %s, so set it again", a.Login, former))
	}
	domains, _ := dir.DomainsOf(a.Login)
	for _, d := range domains {
		if slices.ContainsFunc(d.Routes(), isFormer) {
			notes = append(notes, fmt.Sprintf("a route of domain %s still leads to %s, so set it again", d.Name, former))
			break // an account can have thousands
		}
	}
	if server, _, _ := (relay.Reader{R: dir.R}).ByAddress(former); server.Login == a.Login {
		notes = append(notes, fmt.Sprintf("%s can still relay until you run: bsmtpd relay server remove %s %[1]s", former, a.Login))
	}
	if slices.ContainsFunc(a.RelayNetworks, func(n netip.Prefix) bool { return n.Contains(former) }) {
		notes = append(notes, fmt.Sprintf("%s can still relay, because it is in a relay network of the account", former))
	}
	return notes
}

// renumbered lists for a dry run the sending servers and domain routes that follow a fixed address, or end with it.
// old may be nil. Unreadable records are omitted.
func (imp *importer) renumbered(old, current *directory.Account) (fields []wire.Field) {
	if old == nil {
		return nil
	}
	before, after := imp.node.Relay(), relay.Reader{R: imp.node.Directory().R} // only the latter sees the dry run
	for _, r := range directory.Replacements(old.Addresses, current.Addresses) {
		field := wire.Field{Name: "sending server", Old: r.Old.String()}
		if r.New.IsValid() {
			field.New = r.New.String()
		}
		was, _, _ := before.ByAddress(r.Old)
		is, _, _ := after.ByAddress(r.Old)
		if was.Login == old.Login && is != was {
			fields = append(fields, field)
		}
		domains, _ := imp.node.Directory().DomainsOf(old.Login)
		for _, d := range domains {
			if slices.ContainsFunc(d.Routes(), func(route *nexthop.Route) bool { return route.HadHost(field.Old) }) {
				field.Name = "route of " + string(d.Name)
				fields = append(fields, field)
			}
		}
	}
	return fields
}
