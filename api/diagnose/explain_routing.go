package diagnose

import (
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// maxRoutingNames limits each list in the routing check.
const maxRoutingNames = 5

// checkRouting lists the account's subdomains, backup MX domains, fallback routes and relay networks. It returns false
// if there are none.
func (e *inboundExplainer) checkRouting() (wire.Check, bool) {
	var subdomains, backups, fallbacks, facts []string
	for _, d := range e.out.Domains {
		if d.Subdomains {
			subdomains = append(subdomains, string(d.Domain))
		}
		if d.BackupMX {
			backups = append(backups, string(d.Domain))
		}
		if d.FallbackRoute != "" {
			fallbacks = append(fallbacks, fmt.Sprintf("%s for %s", d.FallbackRoute, d.Domain))
		}
	}
	add := func(text string, names []string) {
		if len(names) > 0 {
			facts = append(facts, text+joinNames(names, maxRoutingNames))
		}
	}
	add("mail is also accepted for subdomains of ", subdomains)
	add("this server is the backup MX of ", backups)
	add("if the route is unreachable, the fallback route is ", fallbacks)
	add("clients may relay without a password from ", directory.FormatRelayNetworks(e.acct.RelayNetworks))
	return endpoint.NewCheck("routing", wire.OK, "", "%s", strings.Join(facts, "; ")), len(facts) > 0
}

func (e *inboundExplainer) isBackupMX(name mail.Domain) bool {
	return slices.ContainsFunc(e.out.Domains, func(d wire.DomainCheck) bool { return d.Domain == name && d.BackupMX })
}
