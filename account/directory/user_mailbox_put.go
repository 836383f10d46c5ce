package directory

import (
	"cmp"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// mailboxChecker applies the rules for user mailboxes to the items of one PutAccounts.
type mailboxChecker struct {
	dir       Reader
	allowance *Allowance                    // see PutAccounts.Allowance
	totals    map[mail.Login]*MailboxTotals // saves a recount for each item if the totals are not stored
}

// prepare checks a as the replacement of the stored record old, which may be nil, and completes the fields that
// the state machine maintains. The caller must store a unless prepare fails.
func (c *mailboxChecker) prepare(old, a *Account, now mail.Time) (PutResult, error) {
	if old = cmp.Or(old, &Account{}); !a.IsMailbox() {
		if old.IsMailbox() {
			return putFailure(mail.Conflict, "%s is the mailbox %s of account %s, and cannot become an account", a.Login, old.PrimaryAddress(), old.Owner), nil
		}
		delete(c.totals, a.Login)
		return PutResult{}, nil
	}
	owner, err := c.dir.StoredAccount(a.Owner)
	switch {
	case mail.IsUndecodable(err):
		return putFailure(mail.Broken, "%v", err), nil
	case err != nil:
		return PutResult{}, err
	case owner == nil || owner.IsMailbox():
		return putFailure(mail.NotFound, "mailbox %s: there is no account %s; add it first", a.PrimaryAddress(), a.Owner), nil
	}
	if p, err := c.checkConversion(old, a); err != nil || p.Reason != "" {
		return p, err
	}
	if shown := *old; old.Owner == a.Owner { // a writer that passes on what it has read changes nothing
		if shown.inherit(owner); a.Inactive == shown.Inactive {
			a.Inactive = old.Inactive
		}
	}
	if a.Removed != 0 {
		a.Removed, a.RemovedWithDomain = cmp.Or(old.Removed, now), old.RemovedWithDomain
	}
	if p, err := c.checkAddresses(old, a); err != nil || p.Reason != "" {
		return p, err
	}
	return c.checkTotals(owner, old, a)
}

// checkConversion rejects turning an account with domains, mailboxes or sending servers into a mailbox.
func (c *mailboxChecker) checkConversion(old, a *Account) (PutResult, error) {
	if old.Login == "" || old.IsMailbox() {
		return PutResult{}, nil
	}
	domains, err := domainCount(c.dir.R, a.Login)
	if err != nil {
		return PutResult{}, err
	}
	hasMailboxes, err := kv.Any(c.dir.R, kv.Prefix(loginPrefix(mailboxIndexPrefix, a.Login)))
	if err == nil && (domains > 0 || hasMailboxes) {
		return putFailure(mail.Conflict, "account %s has domains or mailboxes, and cannot become a mailbox", a.Login), nil
	}
	if err != nil || c.dir.Servers == nil {
		return PutResult{}, err
	}
	hasServers, err := c.dir.Servers.HasServers(a.Login)
	if err == nil && hasServers {
		return putFailure(mail.Conflict, "account %s has sending servers, and cannot become a mailbox; move them to account %s first: bsmtpd relay server list %[1]s", a.Login, a.Owner), nil
	}
	return PutResult{}, err
}

// checkAddresses requires each new address to be free, and in a domain of the owner. A removed mailbox may return
// with an alias in a domain that the owner has lost. That alias works again once the domain is back.
func (c *mailboxChecker) checkAddresses(old, a *Account) (PutResult, error) {
	for i, address := range a.MailAddresses {
		had := old.Owner == a.Owner && slices.Contains(old.MailAddresses, address)
		if a.Removed != 0 || had && old.Removed == 0 && (i > 0 || address == old.PrimaryAddress()) {
			continue
		}
		if p, err := c.dir.checkMailAddress(a, address, had && i > 0); err != nil || p.Reason != "" {
			return p, err
		}
	}
	return PutResult{}, nil
}

// checkMailAddress rejects an address for the mailbox a if it is in use. Unless anyDomain is set, the address must be
// in a domain of a's owner.
func (r Reader) checkMailAddress(a *Account, address mail.Address, anyDomain bool) (PutResult, error) {
	d, err := r.Domain(address.Domain())
	switch owned := d != nil && d.Login == a.Owner; {
	case mail.IsUndecodable(err):
		return putFailure(mail.Broken, "%v", err), nil
	case err != nil:
		return PutResult{}, err
	case !owned && !anyDomain:
		return putFailure(mail.NotFound, "%s: account %s has no domain %s; add it first", address, a.Owner, address.Domain()), nil
	case owned && d.AddressRoute(address.Local()) != nil:
		return putFailure(mail.Exists, "%s has a route of its own; remove that first", address), nil
	}
	other, err := readOwner(r.R, mailboxAddressKey(a.Owner, address))
	if err == nil && other != "" && other != a.Login {
		return putFailure(mail.Exists, "%s already belongs to a mailbox (user name %s)", address, other), nil
	}
	if err != nil || r.Servers == nil {
		return PutResult{}, err
	}
	isGroup, err := r.Servers.HasGroup(a.Owner, address)
	if isGroup {
		return putFailure(mail.Exists, "%s is a group; remove that first", address), nil
	}
	return PutResult{}, err
}

// checkTotals enforces MaxMailboxes and the allowance. A change that does not increase a total is always accepted.
func (c *mailboxChecker) checkTotals(owner, old, a *Account) (PutResult, error) {
	before := c.totals[a.Owner]
	if before == nil {
		totals, err := c.dir.MailboxTotals(a.Owner)
		if err != nil {
			return PutResult{}, err
		}
		before = &totals
		c.totals[a.Owner] = before
	}
	after := *before
	if after.add(a, 1); old.Owner == a.Owner {
		after.add(old, -1)
	}
	limit := cmp.Or(owner.Allowance, c.allowance)
	switch {
	case after.Records > MaxMailboxes:
		return putFailure(mail.Limit, "account %s has reached the limit of %d mailboxes, including removed ones that are still recoverable", a.Owner, MaxMailboxes), nil
	case c.allowance == nil:
	case after.Used.Mailboxes > max(limit.Mailboxes, before.Used.Mailboxes):
		return putFailure(mail.Limit, "account %s may have %d mailboxes; ask your provider for more", a.Owner, limit.Mailboxes), nil
	case after.Used.Space > max(limit.Space, before.Used.Space):
		return putFailure(mail.Limit, "the mailboxes of account %s may have %s in total, of which %s are in use; choose a smaller quota, or ask your provider for more",
			a.Owner, mail.Size(limit.Space), mail.Size(before.Used.Space)), nil
	}
	if *before = after; old.Owner != a.Owner {
		delete(c.totals, old.Owner)
	}
	return PutResult{}, nil
}
