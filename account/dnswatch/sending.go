package dnswatch

import (
	"context"
	"slices"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// What a domain publishes so that its mail is welcome elsewhere. account/dnsrecords judges it, as it does for
// "bsmtpd spf check" and "bsmtpd dkim show".

// maxWanted bounds the SPF record that is advised, which is made of the live one. None that long fits in an
// answer by UDP, and a part of one would do harm.
const maxWanted = 2000

func (g *ground) spfQuestion(domain mail.Domain) question {
	return question{findings.SPF, string(domain), func(ctx context.Context, dns host.DNS) findings.Finding {
		if g.partial {
			return findings.Finding{Verdict: findings.NoAnswer}
		}
		missing, sure := dnsrecords.Missing(dnsrecords.Allows(ctx, dns, domain, g.sources))
		live := dnsrecords.ReadSPF(ctx, dns, string(domain))
		slices.Sort(live.Records)
		f := findings.Finding{Verdict: findings.SPFUnauthorized, Found: live.Records}
		switch {
		case sure && len(missing) == 0:
			f.Verdict = findings.OK
			return f
		case !sure || live.Unknown != "", g.included != findings.OK: // what we would advise may mend nothing
			return findings.Finding{Verdict: findings.NoAnswer}
		case len(live.Records) == 0:
			f.Verdict = findings.NoSPF
		case len(live.Problems) > 0:
			f.Verdict, missing = findings.InvalidSPF, g.sources
		}
		wanted := live.Advised(missing, string(g.include))
		if slices.Equal(f.Found, []string{wanted}) { // he has done as he was told: it is the provider's record that lacks something
			return findings.Finding{Verdict: findings.NoAnswer}
		}
		if len(wanted) > maxWanted {
			wanted = new(dnsrecords.SPF).Advised(g.sources, string(g.include))
		}
		f.Expected = []string{wanted}
		return f
	}}
}

// judgeInclude says whether the record that customers are told to include allows all of our addresses.
func (g *ground) judgeInclude(ctx context.Context) findings.Verdict {
	if g.include == "" || len(g.sources) == 0 || g.trouble != "" {
		return findings.OK
	}
	ctx, cancel := context.WithTimeout(ctx, proofTime)
	defer cancel()
	return g.look(ctx, []question{{findings.SPF, string(g.include), func(ctx context.Context, dns host.DNS) findings.Finding {
		switch missing, sure := dnsrecords.Missing(dnsrecords.Allows(ctx, dns, g.include, g.sources)); {
		case !sure:
			return findings.Finding{Verdict: findings.NoAnswer}
		case len(missing) > 0:
			return findings.Finding{Verdict: findings.SPFUnauthorized}
		}
		return findings.Finding{Verdict: findings.OK}
	}}})[0].Verdict
}

// keyQuestion is about a record of the key that signs the domain's mail.
func keyQuestion(r dnsrecords.Record) question {
	return question{findings.DKIM, r.Name, func(ctx context.Context, dns host.DNS) findings.Finding {
		state, _ := r.Live(ctx, dns)
		found, _ := dns.TXT(ctx, r.Name) // it is remembered
		f := findings.Finding{Found: slices.Sorted(slices.Values(found))}
		switch state {
		case dnsrecords.Right:
			f.Verdict = findings.OK
		case dnsrecords.Absent:
			f.Verdict, f.Expected = findings.NoDKIMKey, []string{r.Text}
		case dnsrecords.Wrong:
			f.Verdict, f.Expected = findings.WrongDKIMKey, []string{r.Text}
		default:
			f.Verdict = findings.NoAnswer
		}
		return f
	}}
}
