package migrate

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// hostRoutes describes the routes that lead to an IP address.
type hostRoutes struct {
	accounts  []mail.Login
	isLiteral bool // a domain's own SMTP transport has the address itself; an LMTP server is the provider's, and a name may change
}

// customer returns the account whose own server the host is, or "" if the routes do not show that.
func (h hostRoutes) customer() mail.Login {
	if len(h.accounts) != 1 || !h.isLiteral {
		return ""
	}
	return h.accounts[0]
}

// whyShared returns why customer returns "".
func (h hostRoutes) whyShared() string {
	switch len(h.accounts) {
	case 0:
		return "it is no customer's route by IP address"
	case 1:
		return "no domain of account " + string(h.accounts[0]) + " has an SMTP entry with that literal address in transport_maps"
	}
	return "it is the route of accounts " + abbreviate(h.accounts) + " (--accounts can make them one)"
}

// findHostRoutes indexes the planned and existing routes by IP address. It includes the routes to host names if
// resolve is set, and returns the names for which it finds no address.
func (p *planner) findHostRoutes(ctx context.Context, resolve bool) (unresolved []string) {
	p.hostRoutes = map[netip.Addr]hostRoutes{}
	add := func(addr netip.Addr, isLiteral bool, logins ...mail.Login) {
		h := p.hostRoutes[addr.Unmap()]
		p.hostRoutes[addr.Unmap()] = hostRoutes{append(h.accounts, logins...), h.isLiteral || isLiteral}
	}
	byName := map[string][]mail.Login{}
	addRoute := func(login mail.Login, host string, isOwnSMTP bool) {
		if addr, err := netip.ParseAddr(host); err == nil {
			add(addr, isOwnSMTP, login)
		} else if resolve && host != "" && host != waitingRoute.Host {
			byName[host] = append(byName[host], login)
		}
	}
	for _, d := range p.Domains {
		for _, r := range d.nextHops {
			addRoute(d.Login, r.Host, !r.LMTP && slices.Contains(d.ownHops, r))
		}
	}
	p.server.eachRoute(func(login mail.Login, host string) { addRoute(login, host, false) }) // a customer may have set it
	var mu sync.Mutex
	concurrent.ForEach(maxParallelLookups, slices.Values(slices.Collect(maps.Keys(byName))), func(name string) {
		addrs := p.router.dns.addrs(ctx, name)
		mu.Lock()
		defer mu.Unlock()
		if len(addrs) == 0 {
			unresolved = append(unresolved, name)
		}
		for _, addr := range addrs {
			add(addr, false, byName[name]...)
		}
	})
	for addr, h := range p.hostRoutes {
		slices.Sort(h.accounts)
		p.hostRoutes[addr] = hostRoutes{slices.Compact(h.accounts), h.isLiteral}
	}
	slices.Sort(unresolved)
	return unresolved
}

// eachRoute calls fn for the routes of all accounts, domains and addresses.
func (s *Server) eachRoute(fn func(login mail.Login, host string)) {
	add := func(login mail.Login, text *string) {
		if text != nil && *text != "" {
			route, _ := nexthop.Parse(*text) // the server has formatted it
			fn(login, route.Host)
		}
	}
	for _, a := range s.accounts {
		add(a.Login, new(s.defaultRoute(a.Login)))
		add(a.Login, a.FallbackRoute)
	}
	for _, d := range s.domains {
		add(d.Login, &d.Route)
		add(d.Login, d.FallbackRoute)
		for _, r := range d.AddressRoutes {
			add(d.Login, &r.Route)
		}
	}
}

// planRelayClients divides the clients in mynetworks among the customers and the two shared accounts. A customer's host
// becomes their sending server, which may relay and use ETRN. Unlike a fixed address, it is not a default route.
func (p *planner) planRelayClients(ctx context.Context) (hasClients bool, err error) {
	n := networkPlanner{cfg: p.cfg, restrictions: p.restrictions, outboundWaits: p.outbound.isWithheld()}
	n.planNetworks()
	hasHosts := len(n.hosts) > 0
	if err := p.server.loadAddresses(ctx, func(login mail.Login) bool { return hasHosts || p.Accounts[login] != nil }); err != nil {
		return false, err
	}
	unresolved := p.findHostRoutes(ctx, hasHosts)
	p.SendingServers = map[netip.Addr]mail.Login{}
	n.hosts = slices.DeleteFunc(n.hosts, func(host netip.Prefix) bool {
		login := p.server.ownerOf(host.Addr())
		if login == "" {
			login = p.hostRoutes[host.Addr()].customer()
		}
		if login != "" {
			p.SendingServers[host.Addr()] = login
			p.checkExclusive(host.Addr(), login, unresolved)
		}
		return login != ""
	})
	n.limitHosts(p.server, p.hostRoutes)
	n.separateHosts()
	p.Hosts = n.hosts
	p.Networks = n.networks
	return n.hasClients, nil
}

// checkExclusive reports a customer's host that is or may be the route of other customers too, unless an operator has
// registered it. unresolved are the host names of the routes whose addresses are unknown.
func (p *planner) checkExclusive(addr netip.Addr, login mail.Login, unresolved []string) {
	if s := p.server.sendingServers[addr]; s.Account != "" && !isMigrated(s) {
		return
	}
	at := p.cfg.Position("mynetworks")
	others := slices.DeleteFunc(slices.Clone(p.hostRoutes[addr].accounts), func(other mail.Login) bool { return other == login })
	if len(others) > 0 {
		p.cfg.Problemf(at, "shared-host:"+addr.String(), "mynetworks: %s relays as account %s, but is also the route of %s, "+
			"whose outbound mail would be in that account's history; remove it from the account's sending servers, addresses and "+
			"relay networks, and repeat this command with --overwrite", addr, login, abbreviate(others))
	}
	if len(unresolved) > 0 {
		p.cfg.Problemf(at, "unresolved-routes", "mynetworks: some routes do not resolve (%s); if one leads to another customer's "+
			"sending server, that customer's history would show the outbound mail of both; correct the DNS or the routes, "+
			"or accept this problem", abbreviate(unresolved))
	}
}

// maxShown limits the items of a list in a line of the report.
const maxShown = 10

// abbreviate joins the first items of a list.
func abbreviate[S ~string](list []S) string {
	text := strings.Join(convertAll[string](list[:min(len(list), maxShown)]), " ")
	if len(list) > maxShown {
		text += " ..."
	}
	return text
}
