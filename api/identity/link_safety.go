package identity

import (
	"cmp"
	"fmt"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/mail"
)

// This file keeps the login link of an account or user mailbox away from other users (doc/design/api.md).
// The link of a single address needs no such check: it follows no forward, so it goes to the mailbox or queue whose
// quarantine it opens.

// linkExposure returns why a user with fewer rights than the customer could read or redirect mail to the account's
// contact address, or "" if there is no such user.
func (h *SessionHandler) linkExposure(acct *directory.Account) (string, error) {
	dest, err := h.Node.Directory().Lookup(acct.Contact)
	if err != nil {
		return "", err
	}
	userReader := h.Store.Users()
	customer, err := h.Node.Directory().Account(acct.Customer())
	if err != nil || customer == nil {
		return "the account does not exist", err
	}
	partner, err := userReader.PartnerOf(customer.Login, customer.Created)
	if err != nil {
		return "", err
	}
	if partner != "" {
		p, err := userReader.User(partner)
		if err != nil {
			return "", err
		}
		if p != nil && p.Email != "" && relay.NormalizeAddress(p.Email) == relay.NormalizeAddress(acct.Contact) {
			return "the contact address belongs to partner " + partner, nil
		}
	}
	switch {
	case dest.Kind == directory.Unknown: // only operators see outbound mail
		return "", nil
	case dest.User != nil && dest.User.Login != acct.Login:
		return "the contact address belongs to mailbox " + string(dest.User.PrimaryAddress()), nil
	case dest.Account == nil || dest.Holder().Login != acct.Login:
		return "the contact address is hosted here and does not belong to the account", nil
	case dest.InMailbox(): // partners cannot read the mailbox, and its mail is never pushed
		return "", nil
	case partner != "":
		return fmt.Sprintf("partner %s can read and reroute mail to the contact address", partner), nil
	case directory.IsPartnerRoute(acct, dest.Domain.Via(dest.Route)):
		return "a former partner set the route of the contact address; check the route and set it again", nil
	}
	covered, err := h.Store.InboxLinks().IsCovered(acct.Login, acct.Contact, h.Node.Now())
	if covered {
		return "an emergency inbox link covers the contact address", nil
	}
	return "", err
}

// inheritedLoginTime returns the login time of the oldest session that could read a link to the account's contact address
// and is no longer recent, or 0 if there is none. The link must not give that session a recent login or a longer life.
// An unused link that has inherited a time counts as a session, because it can still become one.
func (h *SessionHandler) inheritedLoginTime(acct *directory.Account, link *users.Session) (oldest mail.Time, err error) {
	dest, err := h.Node.Directory().Lookup(acct.Contact)
	if err != nil || dest.Kind == directory.Unknown {
		return 0, err
	}
	now := h.Node.Now()
	for session := range h.Store.Users().Sessions(link.Principal, &err) {
		loginTime := cmp.Or(session.InheritedSince, session.Since)
		valid := session.OwnerCreated == link.OwnerCreated && session.PasswordSetAt == link.PasswordSetAt && now < min(session.Expires, loginTime.Add(CustomerSessionLifetime))
		if valid && now > RecentUntil(&session) && (oldest == 0 || loginTime < oldest) {
			oldest = loginTime
		}
	}
	return oldest, endpoint.IgnoreCorrupt(err)
}

// isLinkRevoked reports whether a mailed link to an account may have reached another user since it was sent. A link
// does not record its recipient, so any change to the account or to the domain of its contact address revokes it.
func (h *SessionHandler) isLinkRevoked(link *users.Session) (bool, error) {
	dir := h.Node.Directory()
	acct, err := dir.Account(link.Principal.Account())
	if err != nil || acct == nil || acct.Contact == "" || acct.Changed > link.Since {
		return true, err
	}
	domain, err := dir.DomainFor(acct.Contact.Domain())
	if err != nil || domain != nil && domain.Changed > link.Since {
		return true, err
	}
	reason, err := h.linkExposure(acct)
	return reason != "", err
}
