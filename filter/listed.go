package filter

import (
	"context"
	"fmt"
	"time"

	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// onRecipientList applies recipients=listed to mail that is not filtered. It never contacts the
// customer's server. An empty list or a damaged setting rejects no recipient.
func (v *Visit) onRecipientList(ctx context.Context, who *addressee) error {
	enforced, err := v.f.deps.Policy.ListEnforced(policy.Whose{Login: who.account.Login, Domain: who.domain})
	if err != nil && mail.KindOf(err) != mail.Broken {
		return err
	}
	if !enforced {
		return nil
	}
	return v.step("recipient", func() error {
		r, err := v.f.notes.Recipient(who.account.Login, who.to)
		if err != nil || !who.isUnlisted(r) {
			return err
		}
		return v.unlisted(ctx, who)
	})
}

// isUnlisted reports whether the recipient's domain has a list that excludes the recipient.
func (who *addressee) isUnlisted(r learned.Recipient) bool {
	return r.Domain.List.Addresses > 0 && !r.Listed && !r.Tagged && !who.exempt
}

// freshTimeout limits the wait for an up-to-date recipient list.
const freshTimeout = 10 * time.Second

// unlisted rejects a recipient that is not on the list. In a cluster it first catches up and reads the list again,
// because the recipient may have been added on another node.
func (v *Visit) unlisted(ctx context.Context, who *addressee) error {
	if fresh := v.f.deps.Fresh; fresh != nil && v.trial == nil {
		ctx, cancel := context.WithTimeout(ctx, freshTimeout)
		defer cancel()
		if err := fresh(ctx); err != nil {
			return fmt.Errorf("the recipient list may be out of date: %w", err)
		}
		if r, err := v.f.notes.Recipient(who.account.Login, who.to); err != nil || !who.isUnlisted(r) {
			return err
		}
	}
	v.tried(who, false)
	return v.refuse("unknown_recipient", mail.Reply{Code: 550, Status: mail.Status{5, 1, 1},
		Text: fmt.Sprintf("<%s>: user unknown: not on the recipient list for %s; check the address", who.to, who.domain)}, "")
}
