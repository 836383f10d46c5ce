package directory

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/nexthop"
)

// Limits on the address routes of one domain.
const (
	MaxAddressRoutes   = 8
	MaxRoutedAddresses = 1000 // over all routes
)

// AddressRoute sends the mail for some addresses of a domain to a server of their own (split delivery).
type AddressRoute struct {
	Addresses []string      `cbor:"1,keyasint" json:"addresses"` // lowercase local parts, sorted
	Route     nexthop.Route `cbor:"2,keyasint" json:"route"`

	// SetBy takes the place of PutDomains.RouteBy for this route. It is never RouteUnstated in a stored domain.
	SetBy RouteSetter `cbor:"3,keyasint,omitempty" json:"-"`
}

// AddressRoute returns the route of exactly this lowercase local part, or nil. Reader.Lookup also handles tags.
func (d *Domain) AddressRoute(local string) *AddressRoute {
	for i := range d.AddressRoutes {
		if _, found := slices.BinarySearch(d.AddressRoutes[i].Addresses, local); found {
			return &d.AddressRoutes[i]
		}
	}
	return nil
}

// Via returns the domain as it applies to the addresses of r: pushed to that route, without a fallback. The result
// is for RouteOf, FallbackOf, IsCustomerRoute and IsPartnerRoute. If r is nil, Via returns d, which may be nil.
func (d *Domain) Via(r *AddressRoute) *Domain {
	if r == nil {
		return d
	}
	return &Domain{Name: d.Name, Login: d.Login, Changed: d.Changed, Route: r.Route,
		CustomerRoute: r.SetBy == RouteByCustomer || r.SetBy == RouteByPartner, PartnerRoute: r.SetBy == RouteByPartner}
}

// indexOfRoute returns the index of the element that has route, with any password, or -1.
func indexOfRoute(routes []AddressRoute, route nexthop.Route) int {
	return slices.IndexFunc(routes, func(r AddressRoute) bool { return r.Route.WithoutPassword() == route.WithoutPassword() })
}

// SetAddressRoute gives r's addresses its route, or removes their route if that is zero. Other addresses with the
// same route get r's password and setter too. It does not modify the slices that d had before.
func (d *Domain) SetAddressRoute(r AddressRoute) error {
	locals, err := checkRoutedAddresses(d.Name, r.Addresses)
	if err != nil {
		return err
	}
	for _, local := range locals {
		if r.Route.Host == "" && d.AddressRoute(local) == nil {
			return fmt.Errorf("%s@%s has no route of its own", local, d.Name)
		}
	}
	routes := slices.Clone(d.AddressRoutes)
	for i := range routes {
		routes[i].Addresses = slices.DeleteFunc(slices.Clone(routes[i].Addresses), func(local string) bool {
			_, found := slices.BinarySearch(locals, local)
			return found
		})
	}
	if i := indexOfRoute(routes, r.Route); i >= 0 {
		locals, routes[i].Addresses = append(locals, routes[i].Addresses...), nil
	}
	if r.Addresses = locals; r.Route.Host != "" {
		routes = append(routes, r)
	}
	d.AddressRoutes, err = checkAddressRoutes(d.Name, slices.DeleteFunc(routes, func(r AddressRoute) bool { return len(r.Addresses) == 0 }))
	return err
}

// checkRoutedAddresses returns the local parts of addresses in stored form. Each may include the "@domain" suffix.
func checkRoutedAddresses(domain mail.Domain, addresses []string) ([]string, error) {
	if len(addresses) == 0 {
		return nil, errors.New("a route for single addresses needs at least one address")
	}
	return checkLocalParts(domain, addresses)
}

// checkAddressRoutes validates a domain's address routes and returns their stored form, in which equal routes are
// merged and the order is that of their first addresses.
func checkAddressRoutes(domain mail.Domain, in []AddressRoute) (out []AddressRoute, err error) {
	routeOf := map[string]int{} // never iterated
	for _, r := range in {
		locals, err := checkRoutedAddresses(domain, r.Addresses)
		if err != nil {
			return nil, err
		}
		if r.Route, err = r.Route.Canonical(); err != nil || r.Route.Host == "" {
			return nil, fmt.Errorf("address %s: %w", locals[0], cmp.Or(err, errors.New("the route is empty")))
		}
		i := indexOfRoute(out, r.Route)
		if i < 0 {
			i, out = len(out), append(out, AddressRoute{Route: r.Route, SetBy: r.SetBy})
		}
		out[i].Route = out[i].Route.KeepPassword(r.Route)
		for _, local := range locals {
			if other, found := routeOf[local]; !found {
				routeOf[local], out[i].Addresses = i, append(out[i].Addresses, local)
			} else if other != i {
				return nil, fmt.Errorf("address %s has two routes, %s and %s", local, out[other].Route, r.Route)
			}
		}
		switch {
		case len(out) > MaxAddressRoutes:
			return nil, fmt.Errorf("too many different routes for single addresses (limit %d)", MaxAddressRoutes)
		case len(routeOf) > MaxRoutedAddresses:
			return nil, fmt.Errorf("too many addresses with a route of their own (limit %d); make the most common route the domain's", MaxRoutedAddresses)
		}
	}
	for i := range out {
		slices.Sort(out[i].Addresses)
	}
	slices.SortFunc(out, func(a, b AddressRoute) int { return cmp.Compare(a.Addresses[0], b.Addresses[0]) })
	return out, nil
}

// formerRoute returns the route of old that r replaces: an equal one, or else that of its first address. The result
// is zero if there is none.
func (r *AddressRoute) formerRoute(old *Domain) *AddressRoute {
	if i := indexOfRoute(old.AddressRoutes, r.Route); i >= 0 {
		return &old.AddressRoutes[i]
	}
	return cmp.Or(old.AddressRoute(r.Addresses[0]), &AddressRoute{})
}

// completeAddressRoutes applies the rules of CompleteRoutes to each address route.
func (d *Domain) completeAddressRoutes(old *Domain) error {
	d.AddressRoutes = slices.Clone(d.AddressRoutes)
	for i := range d.AddressRoutes {
		r := &d.AddressRoutes[i]
		via := d.Via(r)
		if err := via.routing().complete(old.Via(r.formerRoute(old)).routing(), r.SetBy, old.Login == d.Login); err != nil {
			return err
		}
		r.Route, r.SetBy = via.Route, RouteSetterOf(via.CustomerRoute, via.PartnerRoute)
	}
	return nil
}

// DropFormerAddressRoutes is like DropFormerRoute, for the address routes.
func (d *Domain) DropFormerAddressRoutes(old *Domain) bool {
	if old == nil || old.Login == d.Login {
		return false
	}
	var kept []AddressRoute
	for _, r := range d.AddressRoutes {
		if !repeatsRoute(r.Route, r.formerRoute(old).Route) {
			kept = append(kept, r)
		}
	}
	dropped := len(kept) < len(d.AddressRoutes)
	d.AddressRoutes = kept
	return dropped
}

// Routes returns pointers to the domain's route, its fallback and its address routes. After clearing any of them,
// call DropEmptyRoutes.
func (d *Domain) Routes() []*nexthop.Route {
	d.AddressRoutes = slices.Clone(d.AddressRoutes)
	routes := []*nexthop.Route{&d.Route, &d.FallbackRoute}
	for i := range d.AddressRoutes {
		routes = append(routes, &d.AddressRoutes[i].Route)
	}
	return routes
}

// DropEmptyRoutes removes the address routes that have been cleared.
func (d *Domain) DropEmptyRoutes() {
	d.AddressRoutes = slices.DeleteFunc(d.AddressRoutes, func(r AddressRoute) bool { return r.Route.Host == "" })
}

// RetainedRoute returns the route that an address had when its domain left an account, for as long as the domain's data
// is retained. The account's queued mail still takes that route. The results are nil if there is none.
func (r Reader) RetainedRoute(login mail.Login, addr mail.Address) (*Domain, *AddressRoute, error) {
	removed, err := r.RemovedDomain(AccountDomain{login, addr.Domain()})
	if removed == nil {
		return nil, nil, err
	}
	d := &Domain{Name: removed.Name, Login: login, AddressRoutes: removed.AddressRoutes}
	for local := range r.Delimiters.Candidates(addr) {
		if route := d.AddressRoute(local); route != nil {
			return d, route, nil
		}
	}
	return nil, nil, nil
}

// HasRetainedRoutes reports whether RetainedRoute returns a route for any address.
func (r Reader) HasRetainedRoutes(login mail.Login) (_ bool, err error) {
	for d := range r.RemovedDomains(login, nil, &err) {
		if len(d.AddressRoutes) > 0 {
			return true, nil
		}
	}
	return false, err
}

// prepareAddressRoutes gives a domain that returns to its account the address routes that it had, unless it comes
// with others, and rejects a new route for the address of a mailbox. old may be nil.
func (r Reader) prepareAddressRoutes(d, old *Domain, now mail.Time) (PutResult, error) {
	if old == nil || old.Login != d.Login {
		old = &Domain{}
		removed, err := r.RemovedDomain(AccountDomain{d.Login, d.Name})
		if err != nil {
			return PutResult{}, err
		}
		if removed != nil && len(removed.AddressRoutes) > 0 && len(d.AddressRoutes) == 0 {
			a, err := r.StoredAccount(d.Login)
			if a != nil && removed.Restorable(a.Created, now) {
				d.AddressRoutes = removed.AddressRoutes
			}
			if mail.IsUndecodable(err) {
				err = nil
			}
			return PutResult{}, err
		}
	}
	for _, route := range d.AddressRoutes {
		for _, local := range route.Addresses {
			if old.AddressRoute(local) != nil {
				continue
			}
			address := mail.Address(local + "@" + string(d.Name))
			if login, err := readOwner(r.R, mailboxAddressKey(d.Login, address)); err != nil || login != "" {
				return putFailure(mail.Exists, "%s belongs to a mailbox, so it cannot have a route; remove it from the mailbox first", address), err
			}
		}
	}
	return PutResult{}, nil
}

// auditedAddressRoute is an address route in the audit log. It lists only the addresses whose route has changed, so
// that a small change makes a small record.
type auditedAddressRoute struct {
	AddressRoute
	Unchanged     int    `json:"unchanged_addresses,omitempty"`
	CustomerRoute bool   `json:"customer_route,omitempty"`
	Password      string `json:"route_password,omitempty"` // see PasswordChange; only in the new value
}

// auditedDomain is a domain in the audit log.
type auditedDomain struct {
	*Domain
	AddressRoutes []auditedAddressRoute `json:"address_routes,omitempty"`
	passwordChanges
}

// auditedChange returns the values of the audit record for a change from old, which may be nil, to d.
func auditedChange(old, d *Domain) (before, after *auditedDomain) {
	audited := func(d, other *Domain) *auditedDomain {
		out := &auditedDomain{Domain: d}
		for _, r := range d.AddressRoutes {
			changed := slices.DeleteFunc(slices.Clone(r.Addresses), func(local string) bool {
				o := other.AddressRoute(local)
				return o != nil && o.Route.WithoutPassword() == r.Route.WithoutPassword()
			})
			out.AddressRoutes = append(out.AddressRoutes, auditedAddressRoute{Addresses: changed, Route: r.Route,
				Unchanged: len(r.Addresses) - len(changed), CustomerRoute: d.Via(&r).CustomerRoute})
		}
		return out
	}
	if old != nil {
		before = audited(old, d)
	}
	old = cmp.Or(old, &Domain{})
	after = audited(d, old)
	after.passwordChanges = d.routing().passwordChanges(old.routing())
	for i, r := range d.AddressRoutes {
		after.AddressRoutes[i].Password = PasswordChange(r.formerRoute(old).Route, r.Route)
	}
	return before, after
}

// maxBatchBytes limits the items of one PutDomains, whose address lists could exceed the size limit of a command.
const maxBatchBytes = 1 << 20

// DomainBatches divides items into batches that each fit in one PutDomains.
func DomainBatches(items []PutDomain) iter.Seq[[]PutDomain] {
	return func(yield func([]PutDomain) bool) {
		for len(items) > 0 {
			n := 0
			for size := 0; n < min(len(items), MaxBatch) && size < maxBatchBytes; n++ {
				size += len(kv.Encode(items[n]))
			}
			if !yield(items[:n]) {
				return
			}
			items = items[n:]
		}
	}
}

// PushedUntil returns when a domain was last changed from KindPush to another kind, or 0 if the recent audit records
// of its account show no such change.
func (r Reader) PushedUntil(a *Account, name mail.Domain) (mail.Time, error) {
	records, err := r.accountAudit(a, 0, maxKindChangeScan)
	for _, rec := range records {
		var before, after struct{ Kind DomainKind }
		if rec.Object == "domain/"+string(name) && rec.Action == "domain set" && json.Unmarshal([]byte(rec.Before), &before) == nil &&
			json.Unmarshal([]byte(rec.After), &after) == nil && before.Kind == KindPush && after.Kind != KindPush {
			return rec.At, nil
		}
	}
	if mail.IsUndecodable(err) {
		err = nil
	}
	return 0, err
}

// maxKindChangeScan limits the audit records that PushedUntil reads.
const maxKindChangeScan = 5000

// FormatAddressRoutes returns the address routes as items of a list in a CSV cell, each "LOCAL@DOMAIN=ROUTE".
func (d *Domain) FormatAddressRoutes() (items []string) {
	for _, r := range d.AddressRoutes {
		for _, local := range r.Addresses {
			items = append(items, local+"@"+string(d.Name)+"="+r.Route.String())
		}
	}
	return items
}

// parseAddressRoute adds an item in the format of FormatAddressRoutes to d. ok is false if item has another format or
// domain.
func (d *Domain) parseAddressRoute(item string) (ok bool, err error) {
	local, rest, _ := strings.Cut(item, "@")
	name, text, ok := strings.Cut(rest, "=")
	if !ok || !strings.EqualFold(idn.ToASCII(name), idn.ToASCII(string(d.Name))) {
		return false, nil
	}
	route, err := nexthop.Parse(text)
	d.AddressRoutes = append(d.AddressRoutes, AddressRoute{Addresses: []string{local}, Route: route})
	return true, err
}
