package filter

import (
	"context"
	"fmt"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/ownership"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/msgauth"
)

// authenticate checks SPF, DKIM, DMARC and ARC. For a customer's message, ownership of the author
// address takes the place of SPF.
func (v *Visit) authenticate(ctx context.Context, text policy.Text) (msgauth.Report, error) {
	m := msgauth.Message{Open: text.Open, PrependedHeaders: text.Ours, SPF: v.sender(ctx)}
	if v.by.Submitter != "" {
		var err error
		if m.OwnedDomains, err = v.owners().OwnedDomains(v.by.Submitter, ownership.ReadAuthors(text.Open())); err != nil {
			return msgauth.Report{}, fmt.Errorf("look up the owner of the author address: %w", err)
		}
	}
	return v.set.proof.Verify(ctx, m), nil
}

func (v *Visit) owners() ownership.Resolver { return ownership.Resolver{Directory: v.f.deps.Directory} }

// sentBy reports whether the envelope or the submitter shows that a domain has sent the message.
// Customers share the source addresses in the domain's SPF record, so their envelope proves nothing.
func (l *look) sentBy(ctx context.Context, domain mail.Domain) bool {
	if l.by.Submitter == "" {
		return domain == l.by.From.Domain() && l.sender(ctx).Result != msgauth.Fail
	}
	owner, _, err := l.owners().Owner(l.by.Submitter, mail.Address("@"+domain))
	var owned []mail.Domain
	// The submitter may own single addresses at the provider's domain. Without a From address, clients show Sender instead.
	hasAuthor := slices.ContainsFunc(l.view.Header.Addresses("From"), func(a mimeparse.Address) bool { return a.Domain() != "" })
	if err == nil && owner != ownership.Own && hasAuthor {
		owned, err = l.owners().OwnedDomains(l.by.Submitter, ownership.ReadAuthors(l.text.Open()))
	}
	if err != nil {
		l.err = err
	}
	return owner == ownership.Own || slices.Contains(owned, domain)
}

// Forwarded applies a customer's spoofing check to a message that another customer's forward passes
// to them. The outcome is zero if the message is not spoofed. Seen must have been called.
func (v *Visit) Forwarded(ctx context.Context, text policy.Text, to mail.Address, d directory.Destination) (policy.Outcome, error) {
	if !d.Account.Filtered {
		return policy.Outcome{}, nil
	}
	rules, err := v.f.rulesOf(d)
	if err != nil || rules.Off {
		return policy.Outcome{}, err
	}
	one := *v
	one.to = []addressee{{to: to, domain: to.Domain(), account: d.Account, rules: rules}}
	view := mimeparse.Summary{Header: mimeparse.Open(text.Open(), mimeparse.Primary).Header}
	l := &look{Visit: &one, text: text, view: view, views: []mimeparse.Summary{view}, own: make([][]policy.Finding, 1), proof_: *v.seen}
	if l.spoofing(ctx); l.err != nil || len(l.own[0]) == 0 {
		return policy.Outcome{}, l.err
	}
	if l.lists(ctx); l.err != nil {
		return policy.Outcome{}, l.err
	}
	out, err := l.outcomes()
	if err != nil {
		return policy.Outcome{}, err
	}
	return out[0], nil
}
