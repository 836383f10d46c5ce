package diagnose

import (
	"fmt"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/api/accounts"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// pushedOf are those of some domains whose mail goes to a server.
func pushedOf(domains []directory.Domain) []directory.Domain {
	return slices.DeleteFunc(slices.Clone(domains), func(d directory.Domain) bool { return !d.IsPushed() })
}

// needsNoServer reports an account whose mail all stays in its mailbox. One without domains that has a fixed
// address or a route is meant to have a server, and lacks its domain.
func needsNoServer(dir directory.Reader, acct *directory.Account, domains []directory.Domain) bool {
	if len(domains) > 0 {
		return len(pushedOf(domains)) == 0
	}
	return accounts.AddressHere(dir, acct.Login) != "" && directory.RouteOf(acct, nil) == directory.Route{}
}

// readMailbox finds out how much the mailbox holds, and whether a POP3 client keeps the push waiting.
func (e *explaining) readMailbox() error {
	box, _, err := e.h.Node.Spool().Queue(spool.MailboxQueue(e.acct.Login))
	if err = endpoint.IgnoreCorrupt(err); err != nil {
		return err
	}
	e.inMailbox = box.Bytes
	loan, err := e.h.Node.Folders().Lease(e.acct.Login)
	if loan.CoversQueue && loan.Expires > mail.At(e.now) {
		e.lent = loan.Acquired
	}
	return err
}

// filledByMailbox reports an account in which deleting makes more room than a push does.
func (e *explaining) filledByMailbox() bool { return e.serverless || e.inMailbox > e.queue.Bytes }

// noDomain is the check of the domains of an account that has none.
func (e *explaining) noDomain() wire.Check {
	add := fmt.Sprintf("add a domain: bsmtpd domain add DOMAIN --account %s", e.acct.Login)
	switch here := accounts.AddressHere(e.h.Node.Directory(), e.acct.Login); {
	case e.boxOnly:
		return endpoint.NewCheck("domains", wire.OK, "", "mail for %s is accepted; the account has no domain of its own", here)
	case here != "":
		return endpoint.NewCheck("domains", wire.Bad, add, "the account has a server but no domain yet; only mail for %s is accepted, and it stays in the mailbox", here)
	}
	return endpoint.NewCheck("domains", wire.Bad, add, "the account has no domain, so it cannot receive mail")
}

// ofNoDomain is the same for the customer.
func (t *telling) ofNoDomain() words {
	switch here := accounts.AddressHere(t.h.Node.Directory(), t.acct.Login); {
	case t.boxOnly:
		return words{key: "domains-box", to: here}
	case here != "":
		return words{key: "domains-not-yet", do: "domains-none", to: here}
	}
	return words{key: "domains-none"}
}

// collects stands in the place of all checks of the way to a server.
func (e *explaining) collects() wire.Check {
	return endpoint.NewCheck("mailbox", wire.OK, "", "all mail is stored in the mailbox for the customer to fetch; no mail server is needed")
}

// notInBox is nobodyAt for a domain that is not pushed.
func (h *ExplainHandler) notInBox(to mail.Address, dest directory.Destination) (*nobody, error) {
	if way, err := h.Node.Relay().Expand(h.Node.Directory(), to, dest); err != nil || way != nil || dest.Accepts(to) {
		return nil, err
	}
	return &nobody{to, true, fmt.Sprintf("mail for %s is rejected: the address is not listed for mailbox domain %s", to, dest.Domain.Name),
		fmt.Sprintf("if the address should exist, add it: bsmtpd domain set %s --add-address %s", dest.Domain.Name, to.Local())}, nil
}
