package migrate

import (
	"cmp"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
)

// An alias domain is another name for a domain: it has only aliases, which keep their local parts. Users may send as an
// address only if their account has its domain, so an alias domain joins the account that gets all of its mail.

// planOwners calls planOwner for all domains, and for the alias domains last.
func (p *planner) planOwners() {
	var aliasDomains []*Domain
	for _, d := range p.Domains {
		if p.isAliasDomain(d) {
			aliasDomains = append(aliasDomains, d)
		} else {
			p.planOwner(d, "")
		}
	}
	for _, d := range aliasDomains {
		var receiver mail.Login
		if logins := slices.Compact(p.receivingAccounts(d, map[*Domain]bool{})); len(logins) == 1 {
			receiver = logins[0]
		}
		p.planOwner(d, receiver)
	}
}

func (p *planner) isAliasDomain(d *Domain) bool {
	switch {
	case d.Kind == directory.KindPush, d.class == classLocal, len(d.AddressRoutes) > 0, p.virtual.Incomplete(d.Name):
		return false
	case !p.keepsLocalParts(d):
		return false
	case d.class == classAlias:
		return true
	}
	users := p.recipientMaps(d)
	return len(users.byDomain[d.Name]) == 0 && !users.Incomplete(d.Name)
}

// keepsLocalParts reports whether a domain is forwarded as a whole, or each of its aliases to the same local part. It
// ignores postmaster and abuse.
func (p *planner) keepsLocalParts(d *Domain) bool {
	if e := p.virtual.Lookup("@" + d.Name); e != nil {
		return strings.HasPrefix(e.Value, "@")
	}
	for _, e := range p.virtual.byDomain[d.Name] {
		from := mail.Address(e.Key)
		for _, to := range postfix.SplitAddresses(e.Value) {
			if local, _, _ := postfix.SplitAddress(p.qualify(to)); !from.IsOffice() && !strings.EqualFold(local, from.Local()) {
				return false
			}
		}
	}
	return true
}

// receivingAccounts returns the account of each destination of an alias domain, or "" if it has none. It leaves out
// postmaster and abuse, which often go to the provider.
func (p *planner) receivingAccounts(d *Domain, seen map[*Domain]bool) (logins []mail.Login) {
	seen[d] = true
	for _, e := range p.virtual.byDomain[d.Name] {
		if mail.Address(e.Key).IsOffice() {
			continue
		}
		for _, to := range postfix.SplitAddresses(e.Value) {
			to = p.qualify(to)
			_, name, _ := postfix.SplitAddress(to)
			switch target := p.domainOf(to); {
			case seen[target]:
			case p.unixDomain != nil && p.isUnixDomain(name):
				logins = append(logins, p.unixDomain.Login)
			case target == nil || slices.Contains(p.server.ProviderDomains, mail.Domain(name)):
				logins = append(logins, "")
			case p.chosenOwner(target) == "" && p.isAliasDomain(target):
				logins = append(logins, p.receivingAccounts(target, seen)...)
			default:
				logins = append(logins, cmp.Or(target.Login, p.chosenOwner(target)))
			}
		}
	}
	return logins
}
