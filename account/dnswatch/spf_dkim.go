package dnswatch

import (
	"context"
	"slices"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// This file checks a domain's SPF and DKIM records. It uses account/dnsrecords, as "bsmtpd spf check" and "bsmtpd
// dkim show" do.

// maxRecommendedSPFBytes limits a recommended SPF record that is derived from the published one. A record this long
// does not fit in a UDP response. It is replaced rather than truncated, because a partial record would be harmful.
const maxRecommendedSPFBytes = 2000

func (env *environment) spfCheck(domain mail.Domain) recordCheck {
	return recordCheck{findings.SPF, string(domain), func(ctx context.Context, dns host.DNS) findings.Finding {
		if env.sourcesIncomplete {
			return findings.Finding{Verdict: findings.NoAnswer}
		}
		missing, conclusive := dnsrecords.Unauthorized(dnsrecords.EvaluateSPF(ctx, dns, domain, env.sources))
		published := dnsrecords.ReadSPF(ctx, dns, string(domain))
		slices.Sort(published.Records)
		f := findings.Finding{Verdict: findings.SPFUnauthorized, Found: published.Records}
		switch {
		case conclusive && len(missing) == 0:
			f.Verdict = findings.OK
			return f
		case !conclusive || published.LookupError != "", env.includeVerdict != findings.OK: // the recommendation might not fix anything
			return findings.Finding{Verdict: findings.NoAnswer}
		case len(published.Records) == 0:
			f.Verdict = findings.NoSPF
		case len(published.Problems) > 0:
			f.Verdict, missing = findings.InvalidSPF, env.sources
		}
		include := published.UsableInclude(ctx, dns, string(env.include))
		recommended := published.Recommended(missing, include)
		if slices.Equal(f.Found, []string{recommended}) { // already as recommended, so the provider's record is at fault
			return findings.Finding{Verdict: findings.NoAnswer}
		}
		if len(recommended) > maxRecommendedSPFBytes {
			recommended = new(dnsrecords.SPF).Recommended(env.sources, include)
		}
		f.Expected = []string{recommended}
		return f
	}}
}

// evaluateInclude checks that the provider's SPF record, which customers include, authorizes all source IPs.
func (env *environment) evaluateInclude(ctx context.Context) findings.Verdict {
	if env.include == "" || len(env.sources) == 0 || env.problem != "" {
		return findings.OK
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return env.runChecks(ctx, []recordCheck{{findings.SPF, string(env.include), func(ctx context.Context, dns host.DNS) findings.Finding {
		switch missing, conclusive := dnsrecords.Unauthorized(dnsrecords.EvaluateSPF(ctx, dns, env.include, env.sources)); {
		case !conclusive:
			return findings.Finding{Verdict: findings.NoAnswer}
		case len(missing) > 0:
			return findings.Finding{Verdict: findings.SPFUnauthorized}
		}
		return findings.Finding{Verdict: findings.OK}
	}}})[0].Verdict
}

// dkimCheck returns a check of one record of the domain's active DKIM key.
func dkimCheck(r dnsrecords.Record) recordCheck {
	return recordCheck{findings.DKIM, r.Name, func(ctx context.Context, dns host.DNS) findings.Finding {
		state, _ := r.Verify(ctx, dns)
		found, _ := dns.TXT(ctx, r.Name) // answered from the cache
		f := findings.Finding{Found: slices.Sorted(slices.Values(found))}
		switch state {
		case dnsrecords.Correct:
			f.Verdict = findings.OK
		case dnsrecords.Absent:
			f.Verdict, f.Expected = findings.NoDKIMKey, []string{r.Text}
		case dnsrecords.Incorrect:
			f.Verdict, f.Expected = findings.WrongDKIMKey, []string{r.Text}
		default:
			f.Verdict = findings.NoAnswer
		}
		return f
	}}
}
