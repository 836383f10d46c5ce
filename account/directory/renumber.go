package directory

import (
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// This file keeps an account's routes from leading to a fixed address that the account has given up. A route follows
// the address that replaces it, or else becomes stale; see nexthop.Route.IsStale.

// RenumberVersion is the first protocol version in which routes and sending servers depend on the fixed addresses.
const RenumberVersion = 26

// maxFormerHosts limits nexthop.Route.FormerHosts. The oldest is dropped first.
const maxFormerHosts = 8

// Replacement is a fixed address that an account gives up, and its successor. New is zero if there is none.
type Replacement struct{ Old, New netip.Addr }

// Replacements pairs, in order, each address that is only in before with one of the same family that is only in after.
func Replacements(before, after []netip.Addr) (out []Replacement) {
	added := slices.DeleteFunc(slices.Clone(after), func(a netip.Addr) bool { return slices.Contains(before, a) })
	for _, old := range before {
		if slices.Contains(after, old) {
			continue
		}
		r := Replacement{Old: old}
		if i := slices.IndexFunc(added, func(a netip.Addr) bool { return a.Is4() == old.Is4() }); i >= 0 {
			r.New = added[i]
			added = slices.Delete(added, i, i+1)
		}
		out = append(out, r)
	}
	return out
}

// renumbering is a change of an account's fixed addresses.
type renumbering struct {
	before, after []netip.Addr
	isReturn      bool // the account gave up the addresses earlier, so only its stale routes follow
}

// apply updates routes, and reports whether any has changed.
func (n renumbering) apply(routes ...*nexthop.Route) (changed bool) {
	replacements := Replacements(n.before, n.after)
	for _, r := range routes {
		old := *r
		former := slices.DeleteFunc(strings.Fields(r.FormerHosts), func(host string) bool {
			return slices.ContainsFunc(n.after, func(a netip.Addr) bool { return a.String() == host })
		})
		i := slices.IndexFunc(replacements, func(p Replacement) bool { return p.Old.String() == r.Host })
		follows := !n.isReturn || old.IsStale()
		if i >= 0 && follows && !r.Session {
			if !slices.Contains(former, r.Host) {
				former = append(former, r.Host)
			}
			if successor := replacements[i].New; successor.IsValid() {
				r.Host = successor.String()
			}
		}
		r.FormerHosts = strings.Join(former[max(0, len(former)-maxFormerHosts):], " ")
		changed = changed || *r != old
	}
	return changed
}

var formerFixedTable = kv.Table[[]netip.Addr]{Prefix: formerFixedPrefix, DecodeError: damagedRecord}

// formerFixedAddresses returns the last MaxAddresses fixed addresses that an account has given up, newest first.
func (r Reader) formerFixedAddresses(login mail.Login) ([]netip.Addr, error) {
	addresses, err := formerFixedTable.GetOrZero(r.R, joinKey(formerFixedPrefix, string(login)))
	return addresses, mail.IgnoreUndecodable(err)
}

// record remembers the addresses that an account gives up, because a route's host name may still lead to them.
func (n renumbering) record(tx kv.Tx, login mail.Login) error {
	earlier, err := Reader{R: tx}.formerFixedAddresses(login)
	if err != nil {
		return err
	}
	earlier = without(earlier, func(a netip.Addr) bool { return slices.Contains(n.before, a) })
	former := without(slices.Concat(n.before, earlier), func(a netip.Addr) bool { return slices.Contains(n.after, a) })
	key := joinKey(formerFixedPrefix, string(login))
	if len(former) == 0 {
		return tx.Delete(key)
	}
	return formerFixedTable.Put(tx, key, former[:min(len(former), MaxAddresses)])
}

// renumberingOf returns how an item changes the fixed addresses of the stored account old, or nil if it does not. An
// account that returns to a synced file continues from the addresses that it had when it left.
func (c PutAccounts) renumberingOf(tx kv.Tx, old, a *Account, state SyncState) (_ *renumbering, err error) {
	if !c.Protocol.since(RenumberVersion) || old == nil || slices.Equal(old.Addresses, a.Addresses) {
		return nil, nil
	}
	n := &renumbering{before: old.Addresses, after: a.Addresses}
	if state == SyncListed && len(old.Addresses) == 0 {
		n.isReturn = true
		n.before, err = Reader{R: tx}.formerFixedAddresses(a.Login)
	}
	return n, err
}

// applyToDomains updates the routes of an account's domains. That includes the removed domains, whose routes still
// apply to queued mail.
func (n renumbering) applyToDomains(log *auditLog, login mail.Login) error {
	dir := Reader{R: log.tx}
	names, err := dir.DomainNames(login, MaxDomains)
	if err != nil {
		return err
	}
	for _, name := range names {
		old, err := dir.Domain(name)
		if mail.IgnoreUndecodable(err) != nil {
			return err
		}
		if old == nil {
			continue
		}
		d := *old
		if !n.apply(d.Routes()...) {
			continue
		}
		d.Changed = log.now
		d.Version++
		if err := storeDomain(log, old, &d); err != nil {
			return err
		}
	}
	removed := slices.Collect(dir.RemovedDomains(login, nil, &err))
	if err != nil {
		return err
	}
	for _, d := range removed {
		routed := Domain{AddressRoutes: d.AddressRoutes}
		if !n.apply(routed.Routes()...) {
			continue
		}
		d.AddressRoutes = routed.AddressRoutes
		if err := log.tx.Set(d.key(removedPrefix), kv.Encode(d)); err != nil {
			return err
		}
	}
	return nil
}

// keepRenumbered returns r with the host of old, if it has that host or one of its former ones. An import or a form
// that repeats an outdated route thus does not undo a renumbering.
func keepRenumbered(r, old nexthop.Route) nexthop.Route {
	if r.Host == old.Host || old.HadHost(r.Host) {
		r.Host = old.Host
		r.FormerHosts = old.FormerHosts
	}
	return r
}

// repeatsRoute reports whether r is the route old, perhaps without its password or with a former host.
func repeatsRoute(r, old nexthop.Route) bool {
	return r != nexthop.Route{} && keepRenumbered(r, old).KeepPassword(old) == old
}

// effectiveRoute returns r in the form in which routes to the same server are equal.
func effectiveRoute(r nexthop.Route) nexthop.Route {
	isStale := r.IsStale()
	r.FormerHosts = ""
	if isStale {
		r.FormerHosts = r.Host
	}
	return r.WithPort()
}
