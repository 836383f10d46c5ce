package domaindns

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/host"
)

// CheckHandler checks a domain's MX records, SPF record and route on request.
type CheckHandler struct {
	Node         Node
	Relay        Relay
	DNS          DNSWatch // may be nil
	Host         host.Host
	ProbeTimeout func() time.Duration

	Addresses *topology.Addresses
}

func (h *CheckHandler) checkDomain(ctx context.Context, in *endpoint.DomainPath) (*endpoint.Response[wire.DomainCheck], error) {
	d, err := endpoint.DomainOf(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	acct, err := h.Node.Directory().Account(d.Login)
	if acct, err = endpoint.Found(acct, err, "account", d.Login); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, h.ProbeTimeout())
	defer cancel()
	return &endpoint.Response[wire.DomainCheck]{Body: h.DomainCheck(ctx, acct, d, true)}, nil
}

// DomainCheck looks at a domain's MX records and its route.
func (h *CheckHandler) DomainCheck(ctx context.Context, acct *directory.Account, d *directory.Domain, dns bool) wire.DomainCheck {
	out := wire.DomainCheck{Domain: d.Name, Login: d.Login, Kind: string(d.Kind), MX: []string{}, Verdict: wire.Skipped}
	if dns {
		out.Checks = append(out.Checks, h.checkMX(ctx, d, &out))
	}
	if route := directory.RouteOf(acct, d); d.IsPushed() {
		out.Route, out.Checks = route.String(), append(out.Checks, h.checkRoute(ctx, route, dns))
	} else {
		out.Checks = append(out.Checks, checkBox(d))
	}
	if dns {
		if c, ok := h.checkSPF(ctx, acct, d); ok {
			out.Checks = append(out.Checks, c)
		}
	}
	for _, c := range out.Checks {
		out.Verdict = wire.Worse(out.Verdict, c.Verdict)
	}
	return out
}

func (h *CheckHandler) checkMX(ctx context.Context, d *directory.Domain, out *wire.DomainCheck) wire.Check {
	c := wire.Check{Name: "mx"}
	want := h.Addresses.MXHosts()
	for i, name := range want {
		out.Wanted = append(out.Wanted, fmt.Sprintf("%d %s", 10*(i+1), strings.ToLower(strings.TrimSuffix(name, "."))))
	}
	wanted := fmt.Sprintf("the MX records of %s must point to %s", d.Name, strings.Join(want, " and "))
	records, _, err := h.Host.DNS.MX(ctx, string(d.Name))
	switch {
	case host.IsNotFound(err):
		c.Verdict, c.Found, c.Advice = wire.Bad, fmt.Sprintf("%s has no MX record", d.Name), wanted
		return c
	case err != nil:
		c.Verdict, c.Found, c.Advice = wire.Warn, fmt.Sprintf("MX lookup for %s failed: %v", d.Name, err), "try again later; if only this domain is affected, check its name servers, otherwise check this server's resolver"
		return c
	}
	ours, best := 0, uint16(0xffff)
	for _, mx := range records {
		best = min(best, mx.Pref)
	}
	bestOurs, lastOurs := false, uint16(0)
	for _, mx := range records {
		name := strings.ToLower(strings.TrimSuffix(mx.Host, "."))
		out.MX = append(out.MX, fmt.Sprintf("%d %s", mx.Pref, name))
		if slices.ContainsFunc(want, func(w string) bool { return strings.EqualFold(strings.TrimSuffix(w, "."), name) }) {
			ours++
			bestOurs, lastOurs = bestOurs || mx.Pref == best, max(lastOurs, mx.Pref)
		}
	}
	c.Found = fmt.Sprintf("MX of %s: %s", d.Name, strings.Join(out.MX, ", "))
	switch {
	case len(want) == 0:
		c.Verdict, c.Advice = wire.Skipped, "set api.mx_hosts to the host names that MX records must point to"
	case ours == len(records):
		c.Verdict = wire.OK
	case ours > 0 && countUpTo(records, lastOurs) == ours && DNSOff(h.DNS) == "": // reserves behind ours, which the watch allows
		c.Verdict, c.Advice = wire.OK, "mail sent to the backup MX hosts is not filtered or queued here"
	case bestOurs:
		c.Verdict, c.Advice = wire.Warn, "some mail can bypass this server; "+wanted+" only"
	default:
		c.Verdict, c.Advice = wire.Bad, "the primary MX is another server; "+wanted
		ask := "notify us"
		if endpoint.CallerOf(ctx).Account == "" {
			c.Advice += ". If the current MX hosts resolve to this server, list them in api.mx_hosts"
			ask = "run \"bsmtpd domain remove " + string(d.Name) + "\""
		}
		if ours == 0 {
			c.Advice += ". If the domain has moved to another provider, " + ask + ". Until then, mail from other customers on this system is still delivered to the old server"
		}
	}
	return c
}

// countUpTo counts the records whose number is not higher than pref.
func countUpTo(records []*net.MX, pref uint16) (n int) {
	for _, mx := range records {
		if mx.Pref <= pref {
			n++
		}
	}
	return n
}

// checkRoute says where a route points.
func (h *CheckHandler) checkRoute(ctx context.Context, route directory.Route, dns bool) wire.Check {
	c := wire.Check{Name: "route", Verdict: wire.OK, Found: "mail is delivered to " + route.String()}
	if route == (directory.Route{}) {
		return wire.Check{Name: "route", Verdict: wire.Bad, Found: "no route or fixed IP address is configured",
			Advice: "set an IP address (bsmtpd account set LOGIN --address IP) or a route (--route HOST)"}
	}
	if !dns {
		return c
	}
	addrs, err := topology.Resolve(ctx, h.Host.DNS, route)
	switch {
	case host.IsNotFound(err):
		c.Verdict, c.Found, c.Advice = wire.Bad, fmt.Sprintf("route %s: host not found", route), "correct the route (bsmtpd account set or domain set --route) or the DNS record"
	case err != nil:
		c.Verdict, c.Found, c.Advice = wire.Warn, fmt.Sprintf("route %s: %v", route, err), "try again later; if only this route is affected, check the host's name servers, otherwise check this server's resolver"
	default:
		target := addrs[0].Unmap()
		if !strings.Contains(route.String(), target.String()) {
			c.Found += ", " + netip.AddrPortFrom(target, route.Port).String()
		}
		if owner, err := h.Node.Directory().ByAddress(target); err == nil && owner != "" && endpoint.CallerOf(ctx).Sees(owner) {
			c.Found += fmt.Sprintf(" (fixed address of account %s)", owner)
		}
	}
	return c
}

// checkBox stands in the place of checkRoute where nothing is pushed.
func checkBox(d *directory.Domain) wire.Check {
	whose := "all addresses"
	if d.Kind == directory.KindMailbox {
		whose = fmt.Sprintf("the listed addresses (%d), the login and its aliases, postmaster and abuse", len(d.Addresses))
	}
	return endpoint.Verdict("mailbox", wire.OK, "", "mail for %s is stored in the mailbox of account %s", whose, d.Login)
}
