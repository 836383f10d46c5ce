package migrate

import (
	"context"
	"maps"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// AddressRoute is the planned route of a single address.
type AddressRoute struct {
	Route  nexthop.Route
	Source postfix.Position
}

// planAddressRoutes translates the entries of transport_maps that send one address of a migrated domain to an SMTP or
// LMTP server. reportTransport reports the others.
func (p *planner) planAddressRoutes(ctx context.Context) {
	for e := range p.router.transports.All() {
		_, name, _ := postfix.SplitAddress(e.Key)
		d := p.domains[name]
		if d == nil || d.class == classAlias || p.isUnixDomain(name) || !isMailAddress(e.Key) || slices.Contains(p.server.ProviderDomains, mail.Domain(name)) ||
			p.virtual.Lookup("@"+name) != nil && p.virtual.Lookup(e.Key) == nil { // the catch-all alias takes its mail
			continue
		}
		t := p.router.parseTransport(e.Value, e.Position, p.router.defaultTransport(d.class))
		if t.uncertain = p.router.transports.Shadowed(e.Key); !t.uncertain && t.equal(p.router.transport(name, d.class)) {
			p.router.used[e] = true
			continue
		}
		if t.service.Command == "smtp" || t.service.Command == "lmtp" && !p.router.staysOnHost(t) {
			p.router.used[e], d.AddressRoutes[e.Key] = true, &AddressRoute{p.addressRoute(ctx, d, e, t), e.Position}
		}
	}
	for _, d := range p.Domains {
		p.checkAddressRouteLimits(d)
	}
}

// addressRoute returns the route for the entry of an address, whose transport is t.
func (p *planner) addressRoute(ctx context.Context, d *Domain, e *postfix.Entry, t transport) nexthop.Route {
	hops, err := p.router.hops(ctx, d.Name, t)
	if err != nil {
		p.cfg.Problemf(e.Position, "route:"+e.Key, "%s has no route, because %v; its mail waits until you run: bsmtpd domain route add %[1]s --to HOST", e.Key, err)
		return waitingRoute
	}
	d.nextHops = append(d.nextHops, routesOf(hops)...)
	if len(hops) > 1 {
		p.cfg.Notef(e.Position, "the route of a single address has no fallback; not used: %s", joinHops(hops[1:]))
	}
	if !p.router.isUsable(e.Key, hops[0]) {
		return waitingRoute
	}
	return hops[0].Route
}

// checkAddressRouteLimits reports a domain with more routes for single addresses than bsmtpd stores, and leaves it
// without a route, because the remaining addresses would take that.
func (p *planner) checkAddressRouteLimits(d *Domain) {
	routes := map[nexthop.Route]bool{}
	for _, r := range d.AddressRoutes {
		routes[r.Route] = true
	}
	if (len(routes) > directory.MaxAddressRoutes || len(d.AddressRoutes) > directory.MaxRoutedAddresses) &&
		!p.cfg.Problemf(d.Source, "route:"+d.Name, "%s has %d routes for %d single addresses, but the limits are %d and %d; unless you accept this problem, the domain has no route",
			d.Name, len(routes), len(d.AddressRoutes), directory.MaxAddressRoutes, directory.MaxRoutedAddresses) {
		d.withholdRoute()
	}
}

// compareAddressRoutes adds the routes of a domain's single addresses.
func (c *Changes) compareAddressRoutes(d *Domain) {
	for _, address := range slices.Sorted(maps.Keys(d.AddressRoutes)) {
		r, object, local := d.AddressRoutes[address], "route "+address, mail.Address(address).Local()
		has := ""
		for _, old := range c.server.domains[d.Name].AddressRoutes {
			if slices.Contains(old.Addresses, local) {
				has = old.Route
			}
		}
		if _, exists := c.server.forwards[address]; exists && !slices.ContainsFunc(d.Forwards, func(f Forward) bool { return f.From == address }) {
			c.plan.config.Problemf(r.Source, "transport:"+address, "%s is forwarded, so its route has no effect; run: bsmtpd forward remove %[1]s", address)
		}
		if has == "" {
			c.note(Add, object, r.Source, "%s", r.Route)
		}
		if has == "" || c.replacesRoute(object, address, r.Source, has, r.Route) {
			c.routes = append(c.routes, routeRequest{mail.Address(address), r})
		}
	}
}

type routeRequest struct {
	address mail.Address
	*AddressRoute
}

func (c *Changes) putAddressRoutes(ctx context.Context) error {
	for _, r := range c.routes {
		_, err := c.server.client.SetDomain(ctx, r.address.Domain(), wire.DomainPatch{SetAddressRoutes: []wire.AddressRoute{{Addresses: []string{r.address.Local()}, Route: r.Route.String(), RoutePassword: r.Route.Password}}})
		if err := c.reportRefusal(err, r.Source, "route "+string(r.address), "the transport of "+string(r.address)+" is not applied"); err != nil {
			return err
		}
	}
	return nil
}
