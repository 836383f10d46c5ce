package migrate

import (
	"context"
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
)

// AddressRoute is the planned route of a single address.
type AddressRoute struct {
	Route  string
	Source postfix.Position
}

// planAddressRoutes translates the entries of transport_maps that send one address of a migrated domain to an SMTP
// server. router.reportUnused reports the others.
func (p *planner) planAddressRoutes(ctx context.Context) {
	for e := range p.router.transports.All() {
		_, name, _ := postfix.SplitAddress(e.Key)
		d := p.domains[name]
		if d == nil || d.class == classAlias || p.isUnixDomain(name) || !isMailAddress(e.Key) || slices.Contains(p.server.ProviderDomains, mail.Domain(name)) ||
			p.virtual.Lookup("@"+name) != nil && p.virtual.Lookup(e.Key) == nil { // the catch-all alias takes its mail
			continue
		}
		t := transport{source: e.Position, uncertain: p.router.transports.Shadowed(e.Key)}
		if t.name, t.nexthop, _ = strings.Cut(e.Value, ":"); t.name == "" && d.Kind == directory.KindPush {
			t.name = p.router.transport(name, d.class).name
		}
		t.nexthop, t.service = strings.Join(postfix.SplitList(t.nexthop), " "), p.cfg.Service(t.name)
		hosts, err := p.router.hosts(ctx, name, t)
		if err != nil || t.nexthop == "" {
			continue
		}
		if len(hosts) > 1 {
			p.cfg.Notef(e.Position, "the route of a single address has no fallback; not used: %s", strings.Join(hosts[1:], ", "))
		}
		p.router.used[e], d.AddressRoutes[e.Key] = true, &AddressRoute{hosts[0], e.Position}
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
			c.plan.config.Problemf(r.Source, "%s is forwarded, so its route has no effect; run: bsmtpd forward remove %[1]s", address)
		}
		switch {
		case has == r.Route:
			continue
		case has == "":
			c.note(Add, object, r.Source, "%s", r.Route)
		case !c.mayReplace(object, r.Source, "route", has, r.Route):
			continue
		}
		c.routes = append(c.routes, routeRequest{mail.Address(address), r})
	}
}

type routeRequest struct {
	address mail.Address
	*AddressRoute
}

func (c *Changes) putAddressRoutes(ctx context.Context) error {
	for _, r := range c.routes {
		_, err := c.server.client.SetDomain(ctx, r.address.Domain(), wire.DomainPatch{SetAddressRoutes: []wire.AddressRoute{{Addresses: []string{r.address.Local()}, Route: r.Route}}})
		if err := c.reportRefusal(err, r.Source, "route "+string(r.address), "the transport of "+string(r.address)+" is not applied"); err != nil {
			return err
		}
	}
	return nil
}
