package dnswatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Where a domain's mail goes: its MX records, and the hosts that spammers try without asking for these.

// mxStep is between the numbers that the provider's hosts are advised to have: 10, 20, …
const mxStep = 10

// hostName is a name as it is compared. That of a null MX stays ".".
func hostName(name string) string { return cmp.Or(strings.ToLower(strings.TrimSuffix(name, ".")), ".") }

func mxText(pref int, name string) string { return fmt.Sprintf("%d %s", pref, name) }

func (g *ground) mxQuestion(domain mail.Domain) question {
	return question{findings.MX, string(domain), func(ctx context.Context, dns host.DNS) (f findings.Finding) {
		live, _, err := dns.MX(ctx, string(domain))
		all := make([]net.MX, len(live))
		for i, mx := range live {
			all[i] = net.MX{Host: hostName(mx.Host), Pref: mx.Pref}
		}
		slices.SortFunc(all, func(a, b net.MX) int { return cmp.Or(cmp.Compare(a.Pref, b.Pref), cmp.Compare(a.Host, b.Host)) })
		for _, mx := range all {
			f.Found = append(f.Found, mxText(int(mx.Pref), mx.Host))
		}
		switch {
		case errors.Is(err, host.ErrNoName):
			f.Verdict = findings.NXDomain
		case err != nil && !host.IsNotFound(err):
			f.Verdict = findings.NoAnswer
		case len(all) == 0:
			f.Verdict = findings.NoMX
		case len(all) == 1 && all[0].Host == ".":
			f.Verdict = findings.NullMX
		default:
			f.Verdict = g.judgeMX(ctx, dns, all)
		}
		if f.Verdict.IsFault() {
			f.Expected = g.wantedMX(domain, all, f.Verdict)
		}
		if i := slices.IndexFunc(all, func(mx net.MX) bool { return !g.isOurs(mx) }); i >= 0 && f.Verdict.IsFault() {
			f.Verdict = cmp.Or(g.slip(domain, all[i]), f.Verdict)
		}
		return f
	}}
}

// slip names the fault of a record that is written wrongly, and so tells of no other provider; empty: it is not.
func (g *ground) slip(domain mail.Domain, mx net.MX) findings.Verdict {
	name, below := strings.CutSuffix(mx.Host, "."+string(domain))
	if _, err := netip.ParseAddr(name); err == nil {
		return findings.MXIsAddress
	} else if below && slices.Contains(g.set.hosts, name) {
		return findings.MXMissingDot
	}
	return ""
}

func (g *ground) isOurs(mx net.MX) bool { return slices.Contains(g.set.hosts, mx.Host) }

// judgeMX wants all of our hosts, with whatever numbers, and others only with higher ones: senders choose by
// chance among equals (RFC 5321 section 5.1). The records are in order.
func (g *ground) judgeMX(ctx context.Context, dns host.DNS, all []net.MX) findings.Verdict {
	named := map[string]bool{}
	last := all[len(all)-1].Pref
	for _, mx := range all {
		if g.isOurs(mx) {
			named[mx.Host], last = true, mx.Pref
		}
	}
	var aliases, rivals []uint16 // their numbers
	for _, mx := range all {
		if g.isOurs(mx) || mx.Pref > last {
			continue
		}
		if len(aliases)+len(rivals) == maxFound {
			break
		}
		addrs, _, _ := dns.Addrs(ctx, mx.Host) // wrong it is anyhow: this only chooses the words
		if len(addrs) > 0 && len(g.others(addrs)) == 0 {
			aliases = append(aliases, mx.Pref)
		} else {
			rivals = append(rivals, mx.Pref)
		}
	}
	switch {
	case len(named)+len(aliases) == 0:
		return findings.MXElsewhere
	case len(rivals) > 0 && (len(named) > 0 || rivals[0] <= slices.Max(aliases)):
		return findings.MXCompeting
	case len(aliases) > 0:
		return findings.MXAlias
	case len(named) < len(g.set.hosts):
		return findings.MXIncomplete
	}
	return findings.OK
}

// wantedMX has our hosts, and keeps those of others that may stand behind them. The servers of another
// provider, to whom all has gone, are no such reserve.
func (g *ground) wantedMX(domain mail.Domain, all []net.MX, is findings.Verdict) (out []string) {
	for i, h := range g.set.hosts {
		out = append(out, mxText(mxStep*(i+1), h))
	}
	for _, mx := range all[:min(len(all), maxFound)] {
		if (is == findings.MXCompeting || is == findings.MXIncomplete) && !g.isOurs(mx) && mx.Host != "." && g.slip(domain, mx) == "" && int(mx.Pref) > mxStep*len(g.set.hosts) {
			out = append(out, mxText(int(mx.Pref), mx.Host))
		}
	}
	return out
}

// others are the addresses that are not those of our MX hosts.
func (g *ground) others(addrs []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return slices.Contains(g.ours, a) })
}

// hostQuestion asks whether a name below a domain leads to the server that we push to. One that leads to
// his web host, or to us, brings no spam past the filter.
func (g *ground) hostQuestion(prefix string, acct *directory.Account, d *directory.Domain) question {
	name := prefix + string(d.Name)
	return question{findings.Host, name, func(ctx context.Context, dns host.DNS) findings.Finding {
		addrs, _, err := dns.Addrs(ctx, name)
		var his []netip.Addr
		if addrs = g.others(addrs); len(addrs) > 0 {
			his, err = serverOf(ctx, dns, acct, d)
		}
		f := findings.Finding{Verdict: findings.OK}
		for _, a := range slices.SortedFunc(slices.Values(addrs), netip.Addr.Compare) {
			if slices.Contains(his, a) {
				f.Verdict, f.Found = findings.HostBypass, append(f.Found, a.String())
			}
		}
		if f.Verdict == findings.OK && err != nil && !host.IsNotFound(err) {
			f.Verdict = findings.NoAnswer
		}
		return f
	}}
}

// serverOf gives the addresses of the customer's server. With an error come those that need no DNS.
func serverOf(ctx context.Context, dns host.DNS, acct *directory.Account, d *directory.Domain) ([]netip.Addr, error) {
	route := directory.RouteOf(acct, d).Host
	if a, err := netip.ParseAddr(route); err == nil {
		return append(slices.Clip(acct.Addresses), a.Unmap()), nil
	} else if route == "" {
		return acct.Addresses, nil
	}
	addrs, _, err := dns.Addrs(ctx, route)
	return slices.Concat(acct.Addresses, addrs), err
}
