package accounts

import (
	"cmp"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// overQuota describes the effect of replacing the account or user mailbox old with a, if that lowers its quota to its
// usage or below. Otherwise it returns nil, also if old is nil or the usage is unreadable.
func overQuota(node Node, old, a *directory.Account) *wire.OverQuota {
	_, limits := node.Settings()
	limit := limits.QuotaOf(a)
	if old == nil || limit >= limits.QuotaOf(old) {
		return nil
	}
	usage, err := node.Quota().Usage(a.Login)
	if err != nil {
		return nil
	}
	if usage.Bytes < limit {
		return nil
	}
	customer := a
	if a.IsMailbox() {
		owner, _ := node.Directory().Account(a.Owner) // the write reports a missing or corrupt owner
		customer = cmp.Or(owner, a)
	}
	out := &wire.OverQuota{QuotaBytes: limit, UsedBytes: usage.Bytes, Defers: limits.DefersWhenFull(customer)}
	out.Warning = overQuotaWarning(a, out).String()
	return out
}

func overQuotaWarning(a *directory.Account, over *wire.OverQuota) wire.CodedText {
	holder := "account " + string(a.Login) // both nouns are the same in Dutch
	if a.IsMailbox() {
		holder = "mailbox " + string(a.PrimaryAddress())
	}
	code := "quota-rejects"
	if over.Defers {
		code = "quota-defers"
	}
	return wire.Coded(code, "holder", holder, "used", mail.Size(over.UsedBytes), "quota", mail.Size(over.QuotaBytes))
}

// unsavedAccount returns the response to a patch with unless_over_quota that would replace old with a, or nil if the
// patch may be saved.
func unsavedAccount(node Node, old, a *directory.Account) *endpoint.Response[wire.Put] {
	over := overQuota(node, old, a)
	if over == nil {
		return nil
	}
	over.NotSaved = true
	return endpoint.Respond(wire.Put{Version: old.Version, Warning: over.Warning, OverQuota: over})
}

// unsavedMailbox is like unsavedAccount, for a patch that sets the quota of a user mailbox.
func (h *MailboxHandler) unsavedMailbox(c endpoint.Caller, in *MailboxPath, quota int64) (*mailboxResponse, error) {
	owner, old, err := h.lookup(in)
	if err != nil {
		return nil, err
	}
	m := *old
	if m.Quota, err = h.quotaOrDefault(c, owner, old, quota); err != nil {
		return nil, err
	}
	over := overQuota(h.Node, old, &m)
	if over == nil {
		return nil, nil
	}
	over.NotSaved = true
	out := wire.UserMailboxResult{OverQuota: over}
	out.Warn(overQuotaWarning(&m, over))
	out.UserMailbox, err = h.toWire(c, old)
	return &mailboxResponse{Body: out}, err
}

// quotaOrDefault returns the requested quota for the mailbox old, which is empty if it is new, or the default for 0.
func (h *MailboxHandler) quotaOrDefault(c endpoint.Caller, owner, old *directory.Account, quota int64) (int64, error) {
	if quota != 0 {
		return quota, nil
	}
	totals, err := h.Node.Directory().MailboxTotals(owner.Login)
	if err != nil {
		return 0, err
	}
	return h.defaultQuota(c, owner, totals.Used.Space-old.Quota), nil
}
