package accounts

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// This file handles the account fields that concern user mailboxes, and requests under /accounts that name a user
// mailbox. Only operators reach it.

// patchAllowance applies a patch to an account's Allowance.
func (h *MailboxHandler) patchAllowance(a *directory.Account, p *wire.AccountPatch) error {
	if p.DefaultAllowance {
		a.Allowance = nil
	}
	if p.MaxMailboxes == nil && p.MailboxSpace == nil {
		return nil
	}
	allowance := h.allowanceOf(a)
	if p.MaxMailboxes != nil {
		if *p.MaxMailboxes < 0 || *p.MaxMailboxes > directory.MaxMailboxes {
			return mail.InField("max_mailboxes", fmt.Errorf("allow 0 to %d mailboxes", directory.MaxMailboxes))
		}
		if a.Allowance == nil { // each mailbox keeps its default share
			allowance.Space = min(allowance.Space/int64(max(allowance.Mailboxes, 1))*int64(*p.MaxMailboxes), directory.MaxQuota)
		}
		allowance.Mailboxes = *p.MaxMailboxes
	}
	if allowance.Space = *cmp.Or(p.MailboxSpace, &allowance.Space); allowance.Mailboxes > 0 && allowance.Space == 0 {
		return mail.InField("mailbox_space", errors.New("the allowed mailboxes would have no space; set their total space too"))
	}
	a.Allowance = &allowance
	return nil
}

// fillQuota gives a user mailbox without a quota the default one.
func (h *MailboxHandler) fillQuota(ctx context.Context, dir directory.Reader, a *directory.Account) {
	if a.IsMailbox() && a.Quota == 0 {
		owner, _ := dir.Account(a.Owner) // the write reports a missing or corrupt owner
		a.Quota = h.defaultQuota(endpoint.CallerOf(ctx), cmp.Or(owner, &directory.Account{}), 0)
	}
}

// checkInherited refuses a patch of the settings that a user mailbox gets from its owner.
func checkInherited(a *directory.Account, p *wire.AccountPatch) error {
	if a.IsMailbox() && (p.Plan != nil && *p.Plan != string(a.Plan) || p.Filtered != nil && *p.Filtered != a.Filtered || len(p.Filter) > 0) {
		return fmt.Errorf("mailbox %s has the plan and filter settings of its account; change them there: bsmtpd account set %s", a.PrimaryAddress(), a.Owner)
	}
	if !a.IsMailbox() || p.WhenFull == nil {
		return nil
	}
	choice, err := directory.ParseWhenFull(*p.WhenFull)
	if err == nil && choice != a.WhenFull { // directory.CheckAccount reports the error
		return fmt.Errorf("mailbox %s follows its account when it is full; change that: bsmtpd account set %s --when-full %s",
			a.PrimaryAddress(), a.Owner, cmp.Or(choice, "default"))
	}
	return nil
}
