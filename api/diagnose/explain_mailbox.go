package diagnose

import (
	"fmt"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/api/accounts"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// pushedDomains returns the domains whose mail is pushed to the customer's server.
func pushedDomains(domains []directory.Domain) []directory.Domain {
	return slices.DeleteFunc(slices.Clone(domains), func(d directory.Domain) bool { return !d.IsPushed() })
}

// needsNoServer reports whether all of an account's mail stays in its mailbox. An account with a fixed IP address
// or route but no domains is assumed to have a server whose domain has not been added yet.
func needsNoServer(dir directory.Reader, acct *directory.Account, domains []directory.Domain) bool {
	if len(domains) > 0 {
		return !slices.ContainsFunc(domains, func(d directory.Domain) bool { return d.IsPushed() || len(d.AddressRoutes) > 0 })
	}
	return accounts.ProviderAddress(dir, acct.Login) != "" && directory.RouteOf(acct, nil) == nexthop.Route{}
}

// loadMailbox reads the size of the mailbox, and whether a POP3 lease is blocking delivery.
func (e *inboundExplainer) loadMailbox() error {
	mailboxQueue, _, err := e.h.Node.Spool().Queue(spool.MailboxQueue(e.acct.Login))
	if err = endpoint.IgnoreCorrupt(err); err != nil {
		return err
	}
	e.mailboxBytes = mailboxQueue.Bytes
	if e.mailboxLevel, err = capacityOf(e.h.Node).Mailbox(e.acct); err != nil {
		return err
	}
	if e.returnedBytes, err = e.h.Node.Quota().ReturnedBytes(e.acct.Login); err != nil {
		return err
	}
	lease, err := e.h.Node.Folders().Lease(e.acct.Login)
	if lease.CoversQueue && lease.Expires > mail.At(e.now) {
		e.leasedSince = lease.Acquired
	}
	return err
}

// isMostlyMailbox reports whether deleting mailbox mail would free more quota than delivering the queue.
func (e *inboundExplainer) isMostlyMailbox() bool {
	return e.serverless || e.mailboxBytes > e.queue.Bytes
}

// hasRoomBesideReturned reports whether the account has returned mail, and room for mail to its server, against which
// returned mail does not count.
func (e *inboundExplainer) hasRoomBesideReturned() bool {
	hasServer := !e.mailboxOnly && !e.acct.IsMailbox()
	return hasServer && e.returnedBytes > 0 && e.usage.Bytes-e.returnedBytes < e.quotaBytes
}

// isMailboxFilling reports whether the mailbox is near its own limit, while there is room for mail to the server.
func (e *inboundExplainer) isMailboxFilling() bool {
	whole := quota.Level{Used: e.usage.Bytes, Limit: e.quotaBytes}
	isFuller := e.mailboxLevel.Percent() > whole.Percent()
	return isFuller && e.mailboxLevel.Percent() >= quota.WarnPercent && whole.Used < whole.Limit
}

// isFullAndPaused reports whether the quota is full while a paused forward defers mail.
func (e *inboundExplainer) isFullAndPaused() bool {
	return e.usage.Bytes >= e.quotaBytes && e.pausedAddress != ""
}

// checkNoDomain returns the domains check for an account without domains.
func (e *inboundExplainer) checkNoDomain() wire.Check {
	advice := fmt.Sprintf("add a domain: bsmtpd domain add DOMAIN --account %s", e.acct.Login)
	switch providerAddr := accounts.ProviderAddress(e.h.Node.Directory(), e.acct.Login); {
	case e.mailboxOnly:
		return endpoint.NewCheck("domains", wire.OK, "", "mail for %s is accepted; the account has no domain of its own", providerAddr)
	case providerAddr != "":
		return endpoint.NewCheck("domains", wire.Bad, advice, "the account has a server but no domain yet; only mail for %s is accepted, and it stays in the mailbox", providerAddr)
	}
	return endpoint.NewCheck("domains", wire.Bad, advice, "the account has no domain, so it cannot receive mail")
}

// noDomainPhrase returns the customer-facing phrase for checkNoDomain.
func (t *translator) noDomainPhrase() phrase {
	switch providerAddr := accounts.ProviderAddress(t.h.Node.Directory(), t.acct.Login); {
	case t.mailboxOnly:
		return phrase{key: "domains-mailbox", to: providerAddr}
	case providerAddr != "":
		return phrase{key: "domains-not-yet", adviceKey: "domains-none", to: providerAddr}
	}
	return phrase{key: "domains-none"}
}

// checkMailboxOnly replaces the delivery checks for an account that needs no mail server.
func (e *inboundExplainer) checkMailboxOnly() wire.Check {
	return endpoint.NewCheck("mailbox", wire.OK, "", "all mail is stored in the mailbox for the customer to fetch; no mail server is needed")
}

// quotaPhrase returns the customer-facing phrase for checkQuota.
func (t *translator) quotaPhrase(verdict wire.Verdict) phrase {
	if verdict == wire.OK {
		return phrase{}
	}
	key := "quota-" + string(verdict)
	p := phrase{key: key, adviceKey: key}
	switch {
	case t.hasRoomBesideReturned():
		return phrase{key: "quota-returned", adviceKey: "quota-mailbox"}
	case t.isMailboxFilling():
		return phrase{key: "quota-reserved", adviceKey: "quota-mailbox"}
	case t.defersWhenFull:
		p.key += "-defers"
	case t.isFullAndPaused():
		p.key = "quota-paused"
	}
	if t.isFullAndPaused() || t.isMostlyMailbox() {
		p.adviceKey = "quota-mailbox"
	}
	return p
}
