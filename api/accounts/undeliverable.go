package accounts

import (
	"fmt"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail/nexthop"
)

// lacksRoute reports whether mail for a domain of account a is to be pushed, but has nowhere to go.
func lacksRoute(a *directory.Account, d *directory.Domain) bool {
	return d.IsPushed() && directory.RouteOf(a, d) == nexthop.Route{}
}

// hasDomainWithoutRoute reports whether lacksRoute is true for one of an account's domains.
func hasDomainWithoutRoute(dir directory.Reader, a *directory.Account) (bool, error) {
	if directory.RouteOf(a, nil) != (nexthop.Route{}) { // every domain inherits it
		return false, nil
	}
	domains, err := dir.DomainsOf(a.Login)
	return slices.ContainsFunc(domains, func(d directory.Domain) bool { return lacksRoute(a, &d) }), err
}

// undeliverableWarning returns a warning if a domain's mail has nowhere to go. It returns "" otherwise, or if the
// account cannot be read.
func undeliverableWarning(dir directory.Reader, d *directory.Domain) string {
	a, _ := dir.Account(d.Login)
	switch {
	case a == nil:
		return ""
	case a.Inactive != "":
		return fmt.Sprintf("mail for %s is not accepted, because account %s is disabled; to enable it: bsmtpd account set %[2]s --active", d.Name, d.Login)
	case !lacksRoute(a, d):
		return ""
	case len(d.AddressRoutes) > 0:
		return fmt.Sprintf("mail for %s has nowhere to go unless its address has a route or mailbox of its own; to deliver it: bsmtpd domain set %[1]s --route HOST. "+
			"To reject it: bsmtpd domain set %[1]s --kind box", d.Name)
	case d.BackupMX:
		return fmt.Sprintf("mail for %s stays queued, because a backup MX needs a route to the primary server, and MX records are not used; to set one: bsmtpd domain set %[1]s --route HOST", d.Name)
	default:
		return fmt.Sprintf("mail for %s has nowhere to go, because account %s has no route or IP address; it stays queued unless the customer fetches it. "+
			"To deliver it: bsmtpd domain set %[1]s --route HOST. To keep it in a mailbox: bsmtpd domain set %[1]s --kind catch-all", d.Name, d.Login)
	}
}
