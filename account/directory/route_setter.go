package directory

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// RouteSetter identifies who chose the route in a PutAccounts or PutDomains. Only an operator's route may point to
// an internal address. The numbers are stored and must not change.
type RouteSetter uint8

// The route setters.
const (
	RouteUnstated   RouteSetter = 0 // an unchanged route keeps its setter, and a changed one is the operator's
	RouteByOperator RouteSetter = 1 // the operator adopts the route, even if it is unchanged
	RouteByCustomer RouteSetter = 2
	RouteByPartner  RouteSetter = 3 // restricted like a customer's route; login links are not delivered through it
)

// customerFlag returns the value of CustomerRoute for a record with route r. wasSet indicates that r is unchanged
// and already had the flag.
func (by RouteSetter) customerFlag(r nexthop.Route, wasSet bool) bool {
	return r != nexthop.Route{} && (by == RouteByCustomer || by == RouteByPartner || by == RouteUnstated && wasSet)
}

// partnerFlag is like customerFlag, for PartnerRoute.
func (by RouteSetter) partnerFlag(r nexthop.Route, wasSet bool) bool {
	return by != RouteByCustomer && by.customerFlag(r, wasSet)
}

// routing points to the fields that accounts and domains have in common.
type routing struct {
	route, fallback   *nexthop.Route
	customer, partner *bool
}

func (a *Account) routing() routing {
	return routing{&a.Route, &a.FallbackRoute, &a.CustomerRoute, &a.PartnerRoute}
}

func (d *Domain) routing() routing {
	return routing{&d.Route, &d.FallbackRoute, &d.CustomerRoute, &d.PartnerRoute}
}

// CompleteRoutes prepares a to replace old, which may be nil. It records who set the route, and keeps the passwords
// that a omits and the effect of a renumbering. It returns mail.Denied if the setter may not use the route.
func (a *Account) CompleteRoutes(old *Account, by RouteSetter) error {
	return a.routing().complete(cmp.Or(old, &Account{}).routing(), by, true)
}

// CompleteRoutes is like Account.CompleteRoutes. A domain that changes owner keeps no password.
func (d *Domain) CompleteRoutes(old *Domain, by RouteSetter) error {
	old = cmp.Or(old, &Domain{})
	return cmp.Or(d.routing().complete(old.routing(), by, old.Login == d.Login), d.completeAddressRoutes(old))
}

func (r routing) complete(old routing, by RouteSetter, sameOwner bool) error {
	if sameOwner {
		// An explicit route may name a former address on purpose. An import only repeats it.
		keepsServer := r.route.Host == old.route.Host && !old.route.IsStale()
		if by == RouteUnstated || keepsServer {
			*r.route = keepRenumbered(*r.route, *old.route)
		}
		*r.fallback = keepRenumbered(*r.fallback, *old.fallback)
	}
	unchanged := r.route.WithoutPassword() == old.route.WithoutPassword()
	*r.customer, *r.partner = by.customerFlag(*r.route, unchanged && *old.customer), by.partnerFlag(*r.route, unchanged && *old.partner)
	if *r.customer && (r.route.LMTP || r.route.ClientCert != "") {
		return mail.Fail(mail.Denied, "only the provider can set a route with LMTP or a client certificate; contact your provider").
			WithCode(mail.CodeProviderOnly)
	}
	if *r.customer && by == RouteUnstated && r.route.Password != "" && r.route.Password != old.route.Password {
		return mail.Failf(mail.Conflict, "the password would be sent to %s, a route that a customer or partner has set; "+
			"to confirm it, set the route and the password together with the account or domain command", r.route)
	}
	if !sameOwner {
		return nil
	}
	*r.fallback = r.fallback.KeepPassword(*old.fallback)
	// A customer or partner could reveal someone else's password by changing the route's port or TLS options.
	if !*r.customer || *old.customer && *old.partner == *r.partner {
		*r.route = r.route.KeepPassword(*old.route)
	}
	return nil
}

// passwordChanges describes for the audit log how the passwords of routes have changed, without revealing them.
type passwordChanges struct {
	Route    string `json:"route_password,omitempty"`
	Fallback string `json:"fallback_route_password,omitempty"`
}

func (r routing) passwordChanges(old routing) passwordChanges {
	return passwordChanges{PasswordChange(*old.route, *r.route), PasswordChange(*old.fallback, *r.fallback)}
}

// PasswordChange returns "set", "changed" or "removed" if the passwords of two routes differ, and "" otherwise.
func PasswordChange(old, current nexthop.Route) string {
	switch {
	case old.Password == current.Password:
		return ""
	case old.Password == "":
		return "set"
	case current.Password == "":
		return "removed"
	}
	return "changed"
}

// IsPartnerRoute reports whether a partner chose the route that RouteOf returns. a and d may be nil.
func IsPartnerRoute(a *Account, d *Domain) bool {
	if d != nil && d.Route != (nexthop.Route{}) {
		return d.PartnerRoute
	}
	return a != nil && a.PartnerRoute
}

// IsCustomerRoute reports whether a customer or partner chose the route that RouteOf returns. a and d may be nil.
func IsCustomerRoute(a *Account, d *Domain) bool {
	if d != nil && d.Route != (nexthop.Route{}) {
		return d.CustomerRoute
	}
	return a != nil && a.CustomerRoute
}

// auditedRoute is the part of an Account or Domain in the audit log that concerns its route.
type auditedRoute struct {
	Owner         mail.Login    `json:"account"` // set only for a domain
	Route         nexthop.Route `json:"route"`
	CustomerRoute bool          `json:"customer_route"`
}

// UnmarkedRoutes returns the accounts and domains that lack CustomerRoute although the audit log shows that a
// customer set their route, before protocol version 15. isCustomer reports whether the By of an audit record is a
// customer or a partner.
func (r Reader) UnmarkedRoutes(isCustomer func(by string) bool) (accounts []PutAccount, domains []PutDomain, err error) {
	routes := map[string]nexthop.Route{} // by AuditRecord.Object
	for rec := range r.auditedChanges(&err) {
		kind, verb, _ := strings.Cut(rec.Action, " ")
		if kind != "account" && kind != "domain" || verb != "set" && verb != "remove" {
			continue
		}
		_, pending := routes[rec.Object]
		byCustomer := isCustomer(rec.By)
		if !pending && !byCustomer {
			continue
		}
		var before, after auditedRoute
		switch {
		case json.Unmarshal([]byte(rec.Before), &before) != nil, json.Unmarshal([]byte(rec.After), &after) != nil, before.CustomerRoute, after.CustomerRoute:
			delete(routes, rec.Object) // the object was removed, or its setter has been recorded since
		case before == after:
		case byCustomer && after.Route != (nexthop.Route{}):
			routes[rec.Object] = after.Route
		default:
			delete(routes, rec.Object)
		}
	}
	if err != nil { // a record that was skipped may have been an operator's change
		return nil, nil, err
	}
	for _, object := range slices.Sorted(maps.Keys(routes)) {
		kind, name, _ := strings.Cut(object, "/")
		if kind == "account" {
			var a *Account
			if a, err = r.Account(mail.Login(name)); a != nil && !a.CustomerRoute && a.Route == routes[object] {
				accounts = append(accounts, PutAccount{Account: *a, IfVersion: a.Version})
			}
		} else {
			var d *Domain
			if d, err = r.Domain(mail.Domain(name)); d != nil && !d.CustomerRoute && d.Route == routes[object] {
				domains = append(domains, PutDomain{Domain: *d, IfVersion: d.Version})
			}
		}
		if err != nil && !mail.IsUndecodable(err) {
			return nil, nil, err
		}
	}
	return accounts, domains, nil
}

// RoutePasswords holds new passwords for the route and the fallback route of an account or domain. An empty field
// sets none, so that a stored password is kept; see Account.CompleteRoutes.
type RoutePasswords struct {
	Route    string `json:"route_password,omitempty"`
	Fallback string `json:"fallback_route_password,omitempty"`
}

// Apply sets the passwords of a route and its fallback.
func (p RoutePasswords) Apply(route, fallback *nexthop.Route) {
	route.Password, fallback.Password = cmp.Or(p.Route, route.Password), cmp.Or(p.Fallback, fallback.Password)
}
