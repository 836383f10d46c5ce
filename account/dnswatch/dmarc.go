package dnswatch

import (
	"context"
	"sync"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/mail"
)

// CheckDMARC looks up the DMARC record of a domain. The result is advice, so it is never stored or notified. Two
// resolvers must agree that a record is missing. It returns mail.Unavailable if fewer than two are usable.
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
	var missing []dnsrecords.DMARC
	for _, result := range results {
		switch result.Verdict {
		case dnsrecords.DMARCUnknown:
		case dnsrecords.DMARCMissing:
			missing = append(missing, result)
		default:
			return result, nil
		}
	}
	if len(missing) < 2 {
		return dnsrecords.UnknownDMARC(domain, nil), nil
	}
	return missing[0], nil
}
