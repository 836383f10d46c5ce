package domaindns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnsrecords"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// Result holds what the checks of a domain have found. Render sets its Checks.
type Result struct {
	wire.DomainCheck
	Findings []finding.Finding
}

// Render returns the result with its findings in words.
func (r *Result) Render(words finding.Renderer) wire.DomainCheck {
	r.Checks = words.Checks(r.Findings)
	return r.DomainCheck
}

// CheckHandler checks a domain's MX records, SPF record and route on request.
type CheckHandler struct {
	Node         Node
	Relay        Relay
	DNS          Monitor // may be nil
	Host         host.Host
	ProbeTimeout func() time.Duration

	Addresses *topology.Addresses
}

func (h *CheckHandler) checkDomain(ctx context.Context, in *endpoint.DomainPath) (*endpoint.Response[wire.DomainCheck], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	acct, err := h.Node.Directory().Account(d.Login)
	if acct, err = endpoint.RequireFound(acct, err, "account", d.Login); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, h.ProbeTimeout())
	defer cancel()
	out := h.RunChecks(ctx, acct, d, true).Render(finding.Renderer{})
	return endpoint.Respond(out), nil
}

// RunChecks checks a domain's MX records, its route or mailbox, and its SPF record. The overall verdict is the
// worst of the individual ones. If useDNS is false, the checks that need DNS are omitted.
func (h *CheckHandler) RunChecks(ctx context.Context, acct *directory.Account, d *directory.Domain, useDNS bool) *Result {
	out := &Result{Domain: d.Name, Login: d.Login, Kind: string(d.Kind), MX: []string{}, Subdomains: d.Subdomains, BackupMX: d.BackupMX}
	if useDNS {
		out.Findings = append(out.Findings, h.checkMX(ctx, d, &out.DomainCheck))
	}
	out.AddressRoutes = endpoint.AddressRoutes(d)
	if route := directory.RouteOf(acct, d); d.IsPushed() {
		out.Findings = append(out.Findings, h.checkRoute(ctx, d.Login, route, useDNS))
		out.Route = route.String()
		out.FallbackRoute = directory.FallbackOf(acct, d).String()
	} else {
		out.Findings = append(out.Findings, checkMailbox(d))
	}
	for _, r := range d.AddressRoutes {
		if f := h.checkRoute(ctx, d.Login, r.Route.WithPort(), useDNS); f.IsProblem() {
			out.Findings = append(out.Findings, f.Wrap("address", "address", r.Addresses[0]+"@"+string(d.Name)))
		}
	}
	if useDNS {
		if f, ok := h.checkSPF(ctx, acct, d); ok {
			out.Findings = append(out.Findings, f)
		}
	}
	out.Verdict = finding.Worst(out.Findings).Verdict
	return out
}

func (h *CheckHandler) checkMX(ctx context.Context, d *directory.Domain, out *wire.DomainCheck) finding.Finding {
	want := h.Addresses.MXHosts()
	wanted := i18n.T("mx-wanted", "hosts", strings.Join(want, " and "))
	if d.BackupMX {
		wanted.Key += "/backup"
	}
	records, _, err := h.Host.DNS.MX(ctx, string(d.Name))
	out.Wanted = wantedMX(d, records, want)
	switch {
	case host.IsNotFound(err):
		return finding.Bad("mx/none", "domain", d.Name, "wanted", wanted)
	case err != nil:
		return finding.Warn("mx/unknown", "domain", d.Name, "error", err)
	}
	ownCount, bestPref := 0, uint16(0xffff)
	for _, mx := range records {
		bestPref = min(bestPref, mx.Pref)
	}
	isPrimary, maxOwnPref := false, uint16(0)
	for _, mx := range records {
		name := strings.ToLower(strings.TrimSuffix(mx.Host, "."))
		out.MX = append(out.MX, fmt.Sprintf("%d %s", mx.Pref, name))
		if slices.ContainsFunc(want, func(w string) bool { return strings.EqualFold(strings.TrimSuffix(w, "."), name) }) {
			ownCount++
			isPrimary, maxOwnPref = isPrimary || mx.Pref == bestPref, max(maxOwnPref, mx.Pref)
		}
	}
	args := []any{"domain", d.Name, "wanted", wanted, "records", strings.Join(out.MX, ", ")}
	switch {
	case len(want) == 0:
		return finding.Skipped("mx/unchecked", args...)
	case d.BackupMX && ownCount == 0:
		return finding.Bad("mx/no-backup", args...)
	case d.BackupMX && !isPrimary:
		return finding.OK("mx/backup", args...)
	case d.BackupMX:
		return finding.OK("mx/backup/preferred", args...)
	case ownCount == len(records):
		return finding.OK("mx/ok", args...)
	// the others are backup MX hosts, which the DNS monitor allows
	case ownCount > 0 && countUpToPref(records, maxOwnPref) == ownCount && DisabledReason(h.DNS) == "":
		return finding.OK("mx/ok/backups", args...)
	case isPrimary:
		return finding.Warn("mx/bypass", args...)
	}
	f := finding.Bad("mx/elsewhere", args...)
	if ownCount == 0 {
		f = f.Case("absent")
	}
	if endpoint.CallerOf(ctx).Account == "" {
		f = f.Case("staff")
	}
	return f
}

// wantedMX returns the MX records that a domain should publish, given the provider's hosts.
func wantedMX(d *directory.Domain, published []*net.MX, hosts []string) (wanted []string) {
	var others []net.MX
	for _, mx := range published {
		others = append(others, *mx)
	}
	for _, mx := range dnsrecords.RecommendedMX(hosts, d.BackupMX, others) {
		wanted = append(wanted, fmt.Sprintf("%d %s", mx.Pref, mx.Host))
	}
	return wanted
}

// countUpToPref counts the MX records whose preference value is at most pref.
func countUpToPref(records []*net.MX, pref uint16) (n int) {
	for _, mx := range records {
		if mx.Pref <= pref {
			n++
		}
	}
	return n
}

// checkRoute checks that a route is set and, if useDNS is true, that its host resolves.
func (h *CheckHandler) checkRoute(ctx context.Context, login mail.Login, route nexthop.Route, useDNS bool) finding.Finding {
	switch {
	case route == nexthop.Route{}:
		return finding.Bad("route/none")
	case route.User != "" && route.Password == "":
		f := finding.Bad("route/password", "route", route)
		f.Cause = fault.NoPassword
		return f
	case !useDNS && !route.Session && !route.IsStale():
		return finding.OK("route/ok", "route", route)
	}
	addrs, err := h.Addresses.ResolveRoute(ctx, login, route)
	if err != nil {
		verdict, code := classifyLookup(err, route)
		f := finding.New(verdict, code, "route", route, "host", route.Host, "error", err, "account", login)
		f.Cause = smtpclient.FaultOf(err).Cause
		return f
	}
	target := addrs[0].Unmap()
	isNamed := !strings.Contains(route.String(), target.String())
	owner, err := h.Node.Directory().ByAddress(target)
	showsOwner := err == nil && endpoint.CallerOf(ctx).CanSee(owner)
	return finding.OK("route/ok", "route", route, "target", i18n.If(isNamed, netip.AddrPortFrom(target, route.Port)), "owner", i18n.If(showsOwner, owner))
}

// classifyLookup returns the verdict and the code for a route that has no usable address.
func classifyLookup(err error, route nexthop.Route) (wire.Verdict, string) {
	switch {
	case errors.Is(err, smtpclient.ErrNoSession):
		return wire.Warn, "route/no-session"
	case errors.Is(err, smtpclient.ErrReassigned):
		return wire.Bad, "route/reassigned/dynamic"
	case errors.Is(err, smtpclient.ErrStaleRoute):
		return wire.Bad, "route/reassigned/fixed"
	case errors.Is(err, smtpclient.ErrOccupied):
		return wire.Bad, "route/reassigned/fixed/occupied"
	case route.Session:
		return wire.Warn, "route/lookup"
	case host.IsNotFound(err):
		return wire.Bad, "route/no-name"
	}
	return wire.Warn, "route/lookup/dns"
}

// checkMailbox reports which addresses of a domain are delivered to the mailbox. It replaces checkRoute for a
// domain whose mail is not pushed.
func checkMailbox(d *directory.Domain) finding.Finding {
	f := finding.OK("mailbox/domain", "account", d.Login, "routed", i18n.If(len(d.AddressRoutes) > 0, i18n.T("unless-routed")))
	if d.Kind == directory.KindMailbox {
		return f.Case("listed", "count", len(d.Addresses))
	}
	return f
}
