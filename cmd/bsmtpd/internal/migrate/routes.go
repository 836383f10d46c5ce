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
	"time"

	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/host"
	"bsmtpd/mail/nexthop"
)

// mxTimeout limits one MX lookup. After maxDNSFailures in a row, no more lookups are made.
const (
	mxTimeout      = 5 * time.Second
	maxDNSFailures = 3
)

// router translates Postfix transports to routes.
type router struct {
	cfg        *postfix.Config
	transports postfix.Maps
	used       map[*postfix.Entry]bool

	dns         host.DNS
	mx          map[string][]*net.MX
	dnsFailures int
}

func newRouter(cfg *postfix.Config, dns host.DNS) *router {
	return &router{cfg: cfg, dns: dns, transports: cfg.Maps("transport_maps"), used: map[*postfix.Entry]bool{}, mx: map[string][]*net.MX{}}
}

// transport is how Postfix delivers a domain's mail; see transport(5).
type transport struct {
	name    string
	service postfix.Service
	nexthop string // empty for the recipient's domain
	source  postfix.Position

	specific  bool // it comes from an entry for the domain or a parent, not from a default
	uncertain bool // a table that cannot be read may override it
}

func (t transport) usesOwnMX() bool {
	return t.service.Command == "smtp" && t.nexthop == "" && !t.uncertain
}

// transport returns the transport of a domain in address class c.
func (r *router) transport(domain string, c class) transport {
	param := map[class]string{classLocal: "local_transport", classMailbox: "virtual_transport", classRelay: "relay_transport"}[c]
	t := transport{source: r.cfg.Position(param)}
	t.name, t.nexthop, _ = strings.Cut(r.cfg.Value(param), ":")
	if t.nexthop == "" && c == classRelay {
		t.nexthop, t.source = r.cfg.Value("relayhost"), r.cfg.Position("relayhost")
	}
	for _, key := range append(r.keys(domain), "*") {
		e := r.transports.Lookup(key)
		if e == nil {
			continue
		}
		r.used[e] = true
		if name, nexthop, _ := strings.Cut(e.Value, ":"); name != "" || nexthop != "" {
			name, _, _ = strings.Cut(name, " ")
			t = transport{name: cmp.Or(name, t.name), nexthop: nexthop, source: e.Position, specific: key != "*"}
		}
		break
	}
	t.nexthop = strings.Join(postfix.SplitList(t.nexthop), " ")
	t.service = r.cfg.Service(t.name)
	t.uncertain = r.transports.Shadowed(domain) || r.transports.Lookup(domain) == nil && r.transports.Incomplete(domain)
	return t
}

// keys returns the keys that Postfix looks up for a domain in transport_maps, apart from "*".
func (r *router) keys(domain string) []string {
	keys := []string{domain}
	for _, parent := range postfix.Parents(domain) {
		if r.cfg.MatchesSubdomains("transport_maps") {
			keys = append(keys, parent)
		}
		keys = append(keys, "."+parent)
	}
	return keys
}

// override returns the entry that makes Postfix deliver a remote address elsewhere than to its MX hosts, or nil if
// there is none.
func (r *router) override(address string) *postfix.Entry {
	_, domain, _ := postfix.SplitAddress(address)
	for _, key := range append([]string{postfix.Normalize(address)}, r.keys(domain)...) {
		e := r.transports.Lookup(key)
		if e == nil {
			continue
		}
		name, nexthop, _ := strings.Cut(e.Value, ":")
		if len(postfix.SplitList(nexthop)) == 0 && (name == "" || r.cfg.Service(name).Command == "smtp") {
			return nil
		}
		return e
	}
	return nil
}

// routes returns a domain's route and fallback route. If there is no certain route, it reports a problem and returns
// none: the mail then waits in the queue, whereas a wrong server could bounce it. listed is where the domain is listed.
func (r *router) routes(ctx context.Context, domain string, t transport, listed postfix.Position) (route, fallback string) {
	if t.source.Line == 0 {
		t.source = listed
	}
	hosts, err := r.hosts(ctx, domain, t)
	if err != nil {
		r.cfg.Problemf(t.source, "%s has no route, because %v; its mail waits until you run: bsmtpd domain route %s HOST", domain, err, domain)
		return "", ""
	}
	spec, overridden := t.service.Options["smtp_fallback_relay"]
	if !overridden {
		spec = r.cfg.Value("smtp_fallback_relay")
	}
	for _, nexthop := range postfix.SplitList(spec) {
		more, err := r.resolve(ctx, domain, nexthop, r.cfg.Position("smtp_fallback_relay"))
		if err != nil {
			r.cfg.Notef(r.cfg.Position("smtp_fallback_relay"), "the fallback relay is not translated, because %v", err)
		}
		hosts = append(hosts, more...)
	}
	route = hosts[0]
	if hosts = slices.DeleteFunc(hosts, func(h string) bool { return h == route }); len(hosts) > 0 {
		fallback = hosts[0]
	}
	if len(hosts) > 1 {
		r.cfg.Notef(t.source, "%s has only one fallback route; not used: %s", domain, strings.Join(hosts[1:], ", "))
	}
	return route, fallback
}

// hosts returns the servers that a transport delivers to, in order. There is at least one unless it fails.
func (r *router) hosts(ctx context.Context, domain string, t transport) ([]string, error) {
	switch {
	case t.uncertain:
		return nil, errors.New("a table in transport_maps is not translated")
	case t.service.Command != "smtp":
		return nil, fmt.Errorf("transport %q is not an SMTP client in master.cf", t.name)
	}
	var hosts []string
	for nexthop := range strings.FieldsSeq(cmp.Or(t.nexthop, domain)) {
		more, err := r.resolve(ctx, domain, nexthop, t.source)
		if err != nil {
			return nil, err
		}
		hosts = append(hosts, more...)
	}
	if len(hosts) == 0 {
		return nil, errors.New("its next hop is empty")
	}
	return hosts, nil
}

// parseNexthop parses "[host]:port" or "domain:port". usesMX is set if Postfix looks up the name's MX records.
func parseNexthop(spec string) (route nexthop.Route, usesMX bool, err error) {
	s := strings.Replace(strings.ToLower(spec), "[ipv6:", "[", 1)
	if i := strings.LastIndexByte(s, ':'); i >= 0 {
		if port := map[string]string{"smtp": "25", "submission": "587", "smtps": "465", "submissions": "465"}[s[i+1:]]; port != "" {
			s = s[:i+1] + port
		}
	}
	if route, err = nexthop.Parse(s); err != nil {
		return route, false, fmt.Errorf("its next hop is invalid: %w", err)
	}
	if route.IsExtended() {
		return route, false, errors.New("its next hop is invalid: it is not HOST or HOST:PORT")
	}
	_, notIP := netip.ParseAddr(route.Host)
	return route, notIP != nil && !strings.HasPrefix(s, "["), nil
}

// resolve returns the routes for one next hop of a domain. A bsmtpd route is a host, so MX records are resolved now.
func (r *router) resolve(ctx context.Context, domain, spec string, at postfix.Position) ([]string, error) {
	route, usesMX, err := parseNexthop(spec)
	if err != nil {
		return nil, err
	}
	self := postfix.Normalize(r.cfg.Value("myhostname"))
	if route.Host == self && cmp.Or(route.Port, nexthop.PortSMTP) == nexthop.PortSMTP {
		return nil, errors.New("its next hop is the old server itself")
	}
	if ip, _ := netip.ParseAddr(route.Host); ip.IsLoopback() || route.Host == "localhost" {
		r.cfg.Notef(at, "route %s now leads to the host on which bsmtpd runs", route)
	}
	if !usesMX {
		return []string{route.String()}, nil
	}
	records, err := r.lookupMX(ctx, route.Host)
	own := slices.IndexFunc(records, func(mx *net.MX) bool { return postfix.Normalize(mx.Host) == self })
	switch {
	case own >= 0: // a backup MX delivers only to better ones (RFC 5321 section 5.1)
		limit := records[own].Pref
		records = slices.DeleteFunc(slices.Clone(records), func(mx *net.MX) bool { return mx.Pref >= limit })
		if len(records) == 0 {
			return nil, fmt.Errorf("the old server is the best MX host of %s", route.Host)
		}
	case route.Host == domain: // the records may already lead to bsmtpd, which would be a loop
		return nil, fmt.Errorf("it has no next hop, and its MX records do not show the old server (%s) as a backup MX", self)
	case err != nil:
		r.cfg.Notef(at, "the MX records of %s could not be read, so the route is that host itself", route.Host)
	}
	if len(records) == 0 {
		return []string{route.String()}, nil
	}
	var routes []string
	for _, mx := range records {
		if route.Host = postfix.Normalize(mx.Host); route.Host == "" {
			return nil, fmt.Errorf("%s has a null MX", spec)
		}
		routes = append(routes, route.String())
	}
	return routes, nil
}

// lookupMX returns a name's MX records. A name without any is not an error.
func (r *router) lookupMX(ctx context.Context, name string) ([]*net.MX, error) {
	if records, ok := r.mx[name]; ok {
		return records, nil
	}
	if r.dnsFailures >= maxDNSFailures {
		return nil, errors.New("DNS is unavailable")
	}
	ctx, cancel := context.WithTimeout(ctx, mxTimeout)
	defer cancel()
	records, _, err := r.dns.MX(ctx, name)
	if err != nil && !host.IsNotFound(err) {
		r.dnsFailures++
		return nil, err
	}
	r.mx[name], r.dnsFailures = records, 0
	return records, nil
}

// reportUnused reports the transport entries that no migrated domain uses.
func (r *router) reportUnused(isMigrated func(domain string) bool) {
	for e := range r.transports.All() {
		_, domain, isAddress := postfix.SplitAddress(e.Key)
		switch {
		case isAddress && isMigrated(domain) && !r.used[e]:
			r.cfg.Problemf(e.Position, "the transport of %s is not translated; for an SMTP or LMTP server, see \"bsmtpd domain route add\"", e.Key)
		case e.Key == "*":
			r.cfg.Notef(e.Position, "* is translated only for migrated domains; for outbound mail, set delivery.smarthost")
		case !r.used[e]:
			r.cfg.Notef(e.Position, "the transport of %s is not translated, because no migrated domain uses it", e.Key)
		}
	}
}
