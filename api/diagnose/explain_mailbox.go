package diagnose

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/api/accounts"
	"bsmtpd/api/endpoint"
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
