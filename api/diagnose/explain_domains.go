package diagnose

import (
	"slices"

	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/api/accounts"
	"bsmtpd/api/domaindns"
	"bsmtpd/api/finding"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// domainFindings returns the results of one check for all the account's domains.
func (e *inboundExplainer) domainFindings(name string) (out []finding.Finding) {
	for _, d := range e.domains {
		for _, f := range d.Findings {
			if f.Name == name {
				out = append(out, f)
			}
		}
	}
	return out
}

func (e *inboundExplainer) checkDomains() finding.Finding {
	if len(e.domains) == 0 {
		return e.checkNoDomain()
	}
	failed := e.domainFindings("mx")
	checked, worst := len(failed), finding.Worst(failed)
	failed = slices.DeleteFunc(failed, func(f finding.Finding) bool { return !f.IsProblem() })
	switch {
	case len(failed) == 1:
		worst.Name = "domains"
		return worst
	case len(failed) > 1:
		command := "dns"
		if domaindns.DisabledReason(e.h.DNS) != "" {
			command = "domain"
		}
		f := finding.New(worst.Verdict, "domains/several", "failed", len(failed), "count", checked, "command", command)
		if slices.ContainsFunc(failed, func(f finding.Finding) bool { return f.Key != "mx/none" }) {
			return f
		}
		return f.Case("missing")
	}
	if f, found := e.checkBypass(); found {
		return f
	}
	if worst.Verdict == wire.OK {
		return finding.OK("domains/ok", "count", checked)
	}
	return finding.Skipped("domains/unchecked", "count", len(e.domains))
}

// checkNoDomain returns the domains check for an account without domains.
func (e *inboundExplainer) checkNoDomain() finding.Finding {
	switch providerAddr := accounts.ProviderAddress(e.h.Node.Directory(), e.acct.Login); {
	case e.mailboxOnly:
		return finding.OK("domains/mailbox", "to", providerAddr)
	case providerAddr != "":
		return finding.Bad("domains/none/server", "to", providerAddr)
	}
	return finding.Bad("domains/none")
}

// checkBypass warns if the DNS monitor found a hostname through which senders can bypass the filter. The MX check
// does not detect this.
func (e *inboundExplainer) checkBypass() (_ finding.Finding, found bool) {
	if domaindns.DisabledReason(e.h.DNS) != "" || e.acct.Inactive != "" {
		return finding.Finding{}, false
	}
	var err error // ignored; the DNS monitor's list reports corrupt records
	for status := range e.h.DNS.Findings().Statuses(e.acct.Login, findings.Key{}, &err) {
		if f, faulty := status.Faults.Find(findings.Host); faulty && status.Removed == 0 && !e.isBackupMX(status.Domain) {
			return finding.Warn("domains/bypass", "domain", status.Domain, "host", f.Name), true
		}
	}
	return finding.Finding{}, false
}

func (e *inboundExplainer) isBackupMX(name mail.Domain) bool {
	return slices.ContainsFunc(e.domains, func(d *domaindns.Result) bool { return d.Domain == name && d.BackupMX })
}

// checkSPF returns the worst SPF result among the account's domains, which affects the mail that the customer sends
// through this server.
func (e *inboundExplainer) checkSPF() []finding.Finding {
	if all := e.domainFindings("spf"); len(all) > 0 {
		return only(finding.Worst(all))
	}
	return nil
}

// checkMirrors warns about a mirror that makes no copies because its key is missing. The customer would otherwise
// not notice until they needed the copies.
func (e *inboundExplainer) checkMirrors() []finding.Finding {
	for m := range e.h.Mirror.Catalog().Mirrors(e.acct.Login, nil, new(error)) { // the status reports corrupt mirrors
		if !e.h.Mirror.HasSecret(m.Key.ID) {
			return only(finding.Warn("mirror", "domain", m.Domain))
		}
	}
	return nil
}

func (e *inboundExplainer) checkRoute() finding.Finding {
	for _, d := range e.domains {
		for _, f := range d.Findings {
			if f.Name == "route" && f.IsProblem() {
				return e.checkDomainRoute(d.Domain, f)
			}
		}
	}
	hasOwnRoute := func(d *domaindns.Result) bool { return d.Kind == "" && d.Route != e.route.String() }
	switch {
	case e.route == nexthop.Route{}:
		return finding.Bad("route/none/account")
	case e.route.IsStale(): // that of single addresses, which no domain check covers
		return finding.Bad("route/reassigned/address", "error", smtpclient.ErrStaleRoute)
	case e.failedRoute != nil:
		return e.checkFailedRoute()
	case e.untriedRoute != nil: // a server that responds there does not necessarily accept this customer's mail
		return finding.Warn("route/untried", e.changeArgs(e.untriedRoute, "current", routeArg(e.acct.Route))...)
	case e.routeAddress != "":
		return finding.OK("route/ok/address", "address", e.routeAddress)
	case slices.ContainsFunc(e.domains, hasOwnRoute):
		return finding.OK("route/ok/some")
	}
	return finding.OK("route/ok")
}

// checkDomainRoute returns the account's finding for a domain's failed route check.
func (e *inboundExplainer) checkDomainRoute(domain mail.Domain, f finding.Finding) finding.Finding {
	// A missing or stale dynamic address is normal while the customer is offline, and otherwise the reason why mail waits.
	if f.Cause.IsDynamicAddress() && !e.route.IsStale() {
		f.Verdict = e.badUnlessOffline()
	}
	if e.routeDomain.Name == domain && e.routeAddress == "" { // the other checks describe the same route
		f.FailureID = e.failureID(newFailureKey(e.routeID, "", fault.Info{Cause: f.Cause}))
	}
	return f.Wrap("domain", "domain", domain)
}
