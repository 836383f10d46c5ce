package dnswatch

import (
	"context"
	"slices"
	"sync"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/mail"
)

// CheckDMARC looks up the DMARC record of a domain. The result is advice, so it is never stored or notified. Two
// resolvers must agree on a suggested record, because a stale answer may hide a stricter one. It returns
// mail.Unavailable if fewer than two are usable.
func (w *Watcher) CheckDMARC(ctx context.Context, domain mail.Domain) (dnsrecords.DMARC, error) {
	env := w.currentEnv(ctx)
	if env.problem != "" {
		return dnsrecords.DMARC{}, mail.Fail(mail.Unavailable, env.problem)
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	results := make([]dnsrecords.DMARC, len(env.resolvers))
	var wg sync.WaitGroup
	for i, r := range env.resolvers {
		wg.Go(func() { results[i] = dnsrecords.ReadDMARC(ctx, r.DNS, domain) })
	}
	wg.Wait()
	var suggestions []dnsrecords.DMARC
	for _, result := range results {
		if result.Suggested != "" {
			suggestions = append(suggestions, result)
		} else if result.Verdict != dnsrecords.DMARCUnknown {
			return result, nil
		}
	}
	differs := func(d dnsrecords.DMARC) bool { return d.Suggested != suggestions[0].Suggested }
	if len(suggestions) < 2 || slices.ContainsFunc(suggestions, differs) {
		return dnsrecords.UnknownDMARC(domain, nil), nil
	}
	return suggestions[0], nil
}
