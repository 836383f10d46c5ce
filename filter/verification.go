package filter

import (
	"context"

	"bsmtpd/account/directory"
	resolver "bsmtpd/account/recipient"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// DryRunVerification runs the checks of CheckRecipient that decide whether a recipient exists. They use only the stored
// data, and cause no callout, greylist entry or count.
func (f *Filter) DryRunVerification(ctx context.Context, to mail.Address, d directory.Destination) (resolver.Verification, error) {
	tx := f.Begin(policy.Client{})
	tx.dryRun = &dryRun{onlyCheck: verifyCheck}
	if err := tx.CheckRecipient(ctx, to, d); err != nil {
		return resolver.Verification{}, err
	}
	v := tx.dryRun.verification
	for _, step := range tx.dryRun.steps {
		if step.Rejection != nil {
			v.Reply = step.Rejection.Reply
		}
	}
	return v, nil
}

// noteRefusal records in a dry run why recipient verification refuses rcpt.
func (tx *Transaction) noteRefusal(rcpt *recipient, refusal resolver.Refusal) {
	if tx.dryRun != nil {
		tx.dryRun.verification = resolver.Verification{Refusal: refusal, Address: rcpt.addr, CheckedAt: rcpt.verifiedAt}
	}
}
