package filter

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/ownership"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/msgauth"
)

// authenticate checks SPF, DKIM, DMARC and ARC. For a customer's message, ownership of the author
// address takes the place of SPF.
func (tx *Transaction) authenticate(ctx context.Context, msg policy.Message) (msgauth.Report, error) {
	m := msgauth.Message{Open: msg.Open, PrependedHeaders: msg.OwnHeaders, SPF: tx.checkSPF(ctx)}
	if tx.client.Submitter != "" {
		var err error
		if m.OwnedDomains, err = tx.owners().OwnedDomains(tx.client.Submitter, ownership.ReadAuthors(msg.Open())); err != nil {
			return msgauth.Report{}, fmt.Errorf("look up the owner of the author address: %w", err)
		}
	}
	return tx.config.auth.Verify(ctx, m), nil
}

func (tx *Transaction) owners() ownership.Resolver {
	return ownership.Resolver{Directory: tx.filter.deps.Directory, ProviderNames: []mail.Domain{mail.Domain(strings.ToLower(tx.filter.deps.Hostname))}}
}

// isSentBy reports whether the envelope or the submitter shows that a domain has sent the message.
// Customers share the source addresses in the domain's SPF record, so their envelope proves nothing.
func (sc *messageScan) isSentBy(ctx context.Context, domain mail.Domain) bool {
	if sc.client.Submitter == "" {
		return domain == sc.client.From.Domain() && !sc.isClientUnknown() && sc.checkSPF(ctx).Result != msgauth.Fail
	}
	owner, _, err := sc.owners().Owner(sc.client.Submitter, mail.Address("@"+domain))
	var owned []mail.Domain
	// The submitter may own only some of the domain's addresses. Without a From address, clients show Sender instead.
	hasAuthor := slices.ContainsFunc(sc.view.Header.Addresses("From"), func(a mimeparse.Address) bool { return a.Domain() != "" })
	if err == nil && owner != ownership.Own && hasAuthor {
		owned, err = sc.owners().OwnedDomains(sc.client.Submitter, ownership.ReadAuthors(sc.msg.Open()))
	}
	if err != nil {
		sc.err = err
	}
	return owner == ownership.Own || slices.Contains(owned, domain)
}

// CheckForward applies a customer's spoofing check to a message that reaches them through another customer's
// forward. The outcome is zero if the message is not spoofed. VerifyAndSeal must have been called.
func (tx *Transaction) CheckForward(ctx context.Context, msg policy.Message, to mail.Address, d directory.Destination) (policy.Outcome, error) {
	if !d.Account.Filtered {
		return policy.Outcome{}, nil
	}
	rules, err := tx.filter.rulesFor(d)
	if err != nil || rules.Off {
		return policy.Outcome{}, err
	}
	single := *tx
	single.rcpts = []recipient{{addr: to, domain: d.DomainName(to), account: d.Account, holder: d.Holder(), rules: rules}}
	view := mimeparse.Summary{Header: mimeparse.Open(msg.Open(), mimeparse.Primary).Header}
	sc := &messageScan{Transaction: &single, msg: msg, view: view, views: []mimeparse.Summary{view}, rcptFindings: make([][]policy.Finding, 1), auth: *tx.authResult}
	if sc.checkSpoofing(ctx); sc.err != nil || len(sc.rcptFindings[0]) == 0 {
		return policy.Outcome{}, sc.err
	}
	if sc.checkLists(ctx); sc.err != nil {
		return policy.Outcome{}, sc.err
	}
	out, err := sc.outcomes()
	if err != nil {
		return policy.Outcome{}, err
	}
	return out[0], nil
}
