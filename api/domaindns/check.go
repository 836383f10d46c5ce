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
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// Causes holds why route checks have failed, by their index in wire.DomainCheck.Checks.
type Causes map[int]fault.Cause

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
	out, _ := h.RunChecks(ctx, acct, d, true)
	return &endpoint.Response[wire.DomainCheck]{Body: out}, nil
}

// RunChecks checks a domain's MX records, its route or mailbox, and its SPF record. The overall verdict is the
// worst of the individual ones. If useDNS is false, the checks that need DNS are omitted.
func (h *CheckHandler) RunChecks(ctx context.Context, acct *directory.Account, d *directory.Domain, useDNS bool) (wire.DomainCheck, Causes) {
	causes := Causes{}
	out := wire.DomainCheck{Domain: d.Name, Login: d.Login, Kind: string(d.Kind), MX: []string{}, Verdict: wire.Skipped, Subdomains: d.Subdomains, BackupMX: d.BackupMX}
	if useDNS {
		out.Checks = append(out.Checks, h.checkMX(ctx, d, &out))
	}
	out.AddressRoutes = endpoint.AddressRoutes(d)
	if route := directory.RouteOf(acct, d); d.IsPushed() {
		c, cause := h.checkRoute(ctx, d.Login, route, useDNS)
		causes[len(out.Checks)] = cause
		out.Checks = append(out.Checks, c)
		out.Route = route.String()
		out.FallbackRoute = directory.FallbackOf(acct, d).String()
	} else {
		out.Checks = append(out.Checks, checkMailbox(d))
	}
	for _, r := range d.AddressRoutes {
		if c, cause := h.checkRoute(ctx, d.Login, r.Route.WithPort(), useDNS); c.Verdict != wire.OK {
			address := r.Addresses[0] + "@" + string(d.Name)
			c.Found, c.Advice = address+": "+c.Found, "to correct or test the route: bsmtpd domain route add "+address+" --to ROUTE"
			causes[len(out.Checks)] = cause
			out.Checks = append(out.Checks, c)
		}
	}
	if useDNS {
		if c, ok := h.checkSPF(ctx, acct, d); ok {
			out.Checks = append(out.Checks, c)
		}
	}
	for _, c := range out.Checks {
		out.Verdict = wire.Worse(out.Verdict, c.Verdict)
	}
	return out, causes
}

func (h *CheckHandler) checkMX(ctx context.Context, d *directory.Domain, out *wire.DomainCheck) wire.Check {
	c := wire.Check{Name: "mx"}
	want := h.Addresses.MXHosts()
	advice := fmt.Sprintf("the MX records of %s must point to %s", d.Name, strings.Join(want, " and "))
	if d.BackupMX {
		advice = fmt.Sprintf("the MX records of %s must list the primary server, and then %s with higher preference values", d.Name, strings.Join(want, " and "))
	}
	records, _, err := h.Host.DNS.MX(ctx, string(d.Name))
	out.Wanted = wantedMX(d, records, want)
	switch {
	case host.IsNotFound(err):
		c.Verdict, c.Found, c.Advice = wire.Bad, fmt.Sprintf("%s has no MX record", d.Name), advice
		return c
	case err != nil:
		c.Verdict, c.Found, c.Advice = wire.Warn, fmt.Sprintf("MX lookup for %s failed: %v", d.Name, err), "try again later; if only this domain is affected, check its name servers, otherwise check this server's resolver"
		return c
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
	c.Found = fmt.Sprintf("MX of %s: %s", d.Name, strings.Join(out.MX, ", "))
	switch {
	case len(want) == 0:
		c.Verdict, c.Advice = wire.Skipped, "set api.mx_hosts to the host names that MX records must point to"
	case d.BackupMX && ownCount == 0:
		c.Verdict, c.Advice = wire.Bad, "this server is not listed as a backup MX; "+advice
	case d.BackupMX && !isPrimary:
		c.Verdict, c.Advice = wire.OK, "this server is the backup MX; mail sent to the primary server is not filtered or queued here"
	case d.BackupMX:
		c.Verdict, c.Advice = wire.OK, "the domain is marked as backup MX, but no other server is preferred over this one"
	case ownCount == len(records):
		c.Verdict = wire.OK
	// the others are backup MX hosts, which the DNS monitor allows
	case ownCount > 0 && countUpToPref(records, maxOwnPref) == ownCount && DisabledReason(h.DNS) == "":
		c.Verdict, c.Advice = wire.OK, "mail sent to the backup MX hosts is not filtered or queued here"
	case isPrimary:
		c.Verdict, c.Advice = wire.Warn, "some mail can bypass this server; "+advice+" only"
	default:
		c.Verdict, c.Advice = wire.Bad, "the primary MX is another server; "+advice
		action := "notify us"
		if endpoint.CallerOf(ctx).Account == "" {
			c.Advice += ". If the current MX hosts resolve to this server, list them in api.mx_hosts"
			if ownCount > 0 {
				c.Advice += ". If this server is meant to be the backup MX: bsmtpd domain set " + string(d.Name) + " --backup-mx"
			}
			action = "run \"bsmtpd domain remove " + string(d.Name) + "\""
		}
		if ownCount == 0 {
			c.Advice += ". If the domain has moved to another provider, " + action
		}
	}
	return c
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
func (h *CheckHandler) checkRoute(ctx context.Context, login mail.Login, route nexthop.Route, useDNS bool) (wire.Check, fault.Cause) {
	c := wire.Check{Name: "route", Verdict: wire.OK, Found: "mail is delivered to " + route.String()}
	if route == (nexthop.Route{}) {
		return wire.Check{Name: "route", Verdict: wire.Bad, Found: "no route or fixed IP address is configured",
			Advice: "set an IP address (bsmtpd account set LOGIN --address IP) or a route (--route HOST)"}, fault.Other
	}
	if route.User != "" && route.Password == "" {
		return wire.Check{Name: "route", Verdict: wire.Bad, Found: fmt.Sprintf("route %s has a user name but no password, so mail waits", route),
			Advice: "set the password (bsmtpd account set or domain set --route-password-file FILE)"}, fault.NoPassword
	}
	if !useDNS && !route.Session && !route.IsStale() {
		return c, fault.None
	}
	addrs, err := h.Addresses.ResolveRoute(ctx, login, route)
	switch {
	case errors.Is(err, smtpclient.ErrNoSession):
		c.Verdict, c.Found, c.Advice = wire.Warn, err.Error(), "mail waits until a login event reports the customer's address; for the sessions: bsmtpd login list "+string(login)
	case errors.Is(err, smtpclient.ErrReassigned):
		c.Verdict, c.Found = wire.Bad, fmt.Sprintf("route %s: %v", route, err)
		c.Advice = "mail waits until the customer's router updates the record; a route with /session needs no dynamic DNS; if the address is the customer's own, make it a fixed address"
	case errors.Is(err, smtpclient.ErrOccupied), errors.Is(err, smtpclient.ErrStaleRoute):
		c.Verdict, c.Found = wire.Bad, fmt.Sprintf("route %s: %v", route, err)
		c.Advice = "set the route to the customer's current address: bsmtpd account route, or bsmtpd domain route"
	case route.Session && err != nil:
		c.Verdict, c.Found = wire.Warn, fmt.Sprintf("route %s: %v", route, err)
	case host.IsNotFound(err):
		c.Verdict, c.Found, c.Advice = wire.Bad, fmt.Sprintf("route %s: host not found", route), "correct the route (bsmtpd account set or domain set --route) or the DNS record"
	case err != nil:
		c.Verdict, c.Found, c.Advice = wire.Warn, fmt.Sprintf("route %s: %v", route, err), "try again later; if only this route is affected, check the host's name servers, otherwise check this server's resolver"
	default:
		target := addrs[0].Unmap()
		if !strings.Contains(route.String(), target.String()) {
			c.Found += ", " + netip.AddrPortFrom(target, route.Port).String()
		}
		if owner, err := h.Node.Directory().ByAddress(target); err == nil && owner != "" && endpoint.CallerOf(ctx).CanSee(owner) {
			c.Found += fmt.Sprintf(" (fixed address of account %s)", owner)
		}
		return c, fault.None
	}
	return c, smtpclient.FaultOf(err).Cause
}

// checkMailbox reports which addresses of a domain are delivered to the mailbox. It replaces checkRoute for a
// domain whose mail is not pushed.
func checkMailbox(d *directory.Domain) wire.Check {
	recipients := "all addresses"
	if d.Kind == directory.KindMailbox {
		recipients = fmt.Sprintf("the listed addresses (%d), the login and its aliases, postmaster and abuse", len(d.Addresses))
	}
	c := endpoint.NewCheck("mailbox", wire.OK, "", "mail for %s is stored in the mailbox of account %s", recipients, d.Login)
	if len(d.AddressRoutes) > 0 {
		c.Found += ", unless the address has a route of its own"
	}
	return c
}
