package filter

import (
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// onRecipientList applies recipients=listed to mail that is not filtered. It never contacts the
// customer's server. An empty list or a damaged setting rejects no recipient.
func (v *Visit) onRecipientList(who *addressee) error {
	enforced, err := v.f.deps.Policy.ListEnforced(policy.Whose{Login: who.account.Login, Domain: who.domain})
	if err != nil && mail.KindOf(err) != mail.Broken {
		return err
	}
	if !enforced {
		return nil
	}
	return v.step("recipient", func() error {
		r, err := v.f.notes.Recipient(who.account.Login, who.to)
		if err != nil || r.Domain.List.Addresses == 0 || r.Listed || r.Tagged {
			return err
		}
		return v.unlisted(who)
	})
}
