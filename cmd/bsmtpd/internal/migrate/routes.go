package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail/nexthop"
)

// router translates Postfix transports to routes.
type router struct {
	cfg        *postfix.Config
	self       string // the old server's hostname
	transports postfix.Maps
	used       map[*postfix.Entry]bool // the transports and TLS policies of migrated domains
	dns        *resolver
}

func newRouter(cfg *postfix.Config, dns *resolver) *router {
	return &router{cfg: cfg, self: postfix.Normalize(cfg.Value("myhostname")), dns: dns, transports: cfg.Maps("transport_maps"), used: map[*postfix.Entry]bool{}}
}

// waitingRoute makes mail wait, because its host name never resolves. It stands for a route that is withheld, and keeps
// the mail from taking the route of its domain or account instead.
var waitingRoute = nexthop.Route{Host: "no-route.invalid", TLS: nexthop.TLSRequire}

// planRoutes sets a domain's route and fallback route. If there is no certain route, it reports a problem, and the
// mail waits in the queue, whereas a wrong server could bounce it.
func (r *router) planRoutes(ctx context.Context, d *Domain, t transport) {
	if t.source.Line == 0 {
		t.source = d.Source
	}
	hops, err := r.hops(ctx, d.Name, t)
	if err != nil {
		r.cfg.Problemf(t.source, "route:"+d.Name, "%s has no route, because %v; its mail waits until you run: bsmtpd domain route %[1]s HOST", d.Name, err)
		return
	}
	if t.specific {
		d.ownHops = routesOf(hops)
	}
	c := newSMTPClient(t)
	for _, spec := range c.Words(c.prefix + "fallback_relay") {
		if r.isMX(ctx, d.Name, t) { // Postfix then ignores the parameter
			break
		}
		more, err := r.resolve(ctx, d.Name, c, spec, c.at("fallback_relay"))
		if err != nil {
			r.cfg.Problemf(c.at("fallback_relay"), c.prefix+"fallback_relay", "the fallback relay is not translated, because %v", err)
		}
		hops = append(hops, more...)
	}
	hops = append(hops[:1:1], slices.DeleteFunc(slices.Clone(hops), func(h hop) bool { return h.Route == hops[0].Route })...)
	d.nextHops = routesOf(hops)
	if len(hops) > 2 {
		r.cfg.Notef(t.source, "%s has only one fallback route; not used: %s", d.Name, joinHops(hops[2:]))
	}
	d.Route = waitingRoute
	if hops = append(hops, hop{}); r.isUsable(d.Name, hops[0]) && r.isUsable(d.Name, hops[1]) {
		d.Route, d.Fallback = hops[0].Route, hops[1].Route
	}
}

func routesOf(hops []hop) (routes []nexthop.Route) {
	for _, h := range hops {
		routes = append(routes, h.Route)
	}
	return routes
}

func joinHops(hops []hop) string {
	var routes []string
	for _, h := range hops {
		routes = append(routes, h.String())
	}
	return strings.Join(routes, ", ")
}

// isUsable reports whether the route for a domain or address is exact, or the operator has accepted it.
func (r *router) isUsable(subject string, h hop) bool {
	return h.gap == nil || r.cfg.Problemf(h.gap.Position, h.gap.group+":"+subject,
		"the route of %s is not exact, because %s; its mail waits unless you set a route, or accept this problem to use %s", subject, h.gap.reason, h)
}

// hops returns the servers that a transport delivers to, in order. There is at least one unless it fails.
func (r *router) hops(ctx context.Context, domain string, t transport) ([]hop, error) {
	switch {
	case t.uncertain:
		return nil, errors.New("a table in transport_maps is not translated")
	case t.service.Command != "smtp" && t.service.Command != "lmtp":
		return nil, fmt.Errorf("transport %q is not an SMTP or LMTP client in master.cf", t.service.Name)
	case t.service.Command == "lmtp" && r.staysOnHost(t):
		return nil, errors.New("its next hop is an LMTP server on the old server itself")
	}
	var hops []hop
	for spec := range strings.FieldsSeq(cmp.Or(t.nexthop, domain)) {
		more, err := r.resolve(ctx, domain, newSMTPClient(t), spec, t.source)
		if err != nil {
			return nil, err
		}
		hops = append(hops, more...)
	}
	if len(hops) == 0 {
		return nil, errors.New("its next hop is empty")
	}
	return hops, nil
}

// resolve returns the routes for one next hop of a domain. A bsmtpd route is a host, so MX records are resolved now.
func (r *router) resolve(ctx context.Context, domain string, c smtpClient, spec string, at postfix.Position) (hops []hop, err error) {
	route, usesMX, err := c.parseNexthop(spec)
	if err != nil {
		return nil, err
	}
	if route.Host == r.self && route.WithPort().Port == nexthop.PortSMTP {
		return nil, errors.New("its next hop is the old server itself")
	}
	if ip, _ := netip.ParseAddr(route.Host); ip.IsLoopback() || route.Host == "localhost" {
		r.cfg.Notef(at, "route %s now leads to the host on which bsmtpd runs", route)
	}
	name, hosts := route.Host, []string{route.Host}
	if usesMX {
		if hosts, err = r.mxHosts(ctx, name, name == domain); err != nil {
			return nil, err
		}
	}
	for _, route.Host = range hosts {
		hops = append(hops, r.newHop(ctx, c, route, spec, name))
	}
	return hops, nil
}

// newHop is like smtpClient.newHop, but also finds out whether DANE protects the server.
func (r *router) newHop(ctx context.Context, c smtpClient, route nexthop.Route, spec, name string) hop {
	h, policy := c.newHop(route, spec, name), c.policy(spec)
	r.used[policy.entry] = true
	if policy.level != "dane" || c.value("dns_support_level") != "dnssec" || h.gap != nil {
		return h
	}
	if published, err := r.dns.hasTLSA(ctx, route); err != nil {
		h.gap = &gap{policy.Position, "tls", "DANE does not apply to routes, and the TLSA records of " + route.Host + " could not be read"}
	} else if published {
		h.TLS, h.gap = nexthop.TLSRequire, &gap{policy.Position, "tls", "DANE does not apply to routes, and " + route.Host + " has TLSA records (see /pin=)"}
	}
	return h
}

// mxHosts returns the hosts to which the old server delivers a name's mail. isMigrated is set for the recipient's domain.
func (r *router) mxHosts(ctx context.Context, name string, isMigrated bool) (hosts []string, err error) {
	records, err := r.dns.mx(ctx, name)
	better, isListed := r.betterMX(records)
	switch {
	case isListed && len(better) == 0:
		return nil, fmt.Errorf("the old server is the best MX host of %s", name)
	case isMigrated && r.self == postfix.UnknownHost:
		return nil, errors.New("it has no next hop, and the copy of main.cf lacks myhostname, which shows whether the old server is a backup MX")
	case !isListed && isMigrated: // the records may already lead to bsmtpd, which would be a loop
		return nil, fmt.Errorf("it has no next hop, and its MX records do not show the old server (%s) as a backup MX", r.self)
	case err != nil:
		return nil, fmt.Errorf("the MX records of %s could not be read", name)
	case len(better) == 0:
		return []string{name}, nil
	}
	for _, mx := range better {
		if hosts = append(hosts, postfix.Normalize(mx.Host)); slices.Contains(hosts, "") {
			return nil, fmt.Errorf("%s has a null MX", name)
		}
	}
	return hosts, nil
}

// betterMX returns the records that the old server may deliver to (RFC 5321 section 5.1), and whether it has one itself.
func (r *router) betterMX(records []*net.MX) (better []*net.MX, isListed bool) {
	own := slices.IndexFunc(records, func(mx *net.MX) bool { return postfix.Normalize(mx.Host) == r.self })
	if own < 0 {
		return records, false
	}
	return slices.DeleteFunc(slices.Clone(records), func(mx *net.MX) bool { return mx.Pref >= records[own].Pref }), true
}

// isMX reports whether a transport uses a domain's MX records, and they list the old server.
func (r *router) isMX(ctx context.Context, domain string, t transport) bool {
	if !t.usesOwnMX() {
		return false
	}
	records, _ := r.dns.mx(ctx, domain)
	_, isListed := r.betterMX(records)
	return isListed
}

// findBackupMX marks the domains whose MX records prefer another host to the old server.
func (r *router) findBackupMX(ctx context.Context, domains []*Domain) {
	concurrent.ForEach(maxParallelLookups, slices.Values(domains), func(d *Domain) {
		records, _ := r.dns.mx(ctx, d.Name)
		better, isListed := r.betterMX(records)
		d.BackupMX = isListed && len(better) > 0
	})
}
