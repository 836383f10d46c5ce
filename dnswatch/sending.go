package dnswatch

import (
	"context"
	"slices"

	"bsmtpd/dnswatch/rows"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/outbound/records"
)

// What a domain publishes so that its mail is welcome elsewhere. outbound/records judges it, as it does for
// "bsmtpd spf check" and "bsmtpd dkim show".

// maxWanted bounds the SPF record that is advised, which is made of the live one. None that long fits in an
// answer by UDP, and a part of one would do harm.
const maxWanted = 2000

func (g *ground) spfQuestion(domain mail.Domain) question {
	return question{rows.SPF, string(domain), func(ctx context.Context, dns host.DNS) rows.Finding {
		if g.partial {
			return rows.Finding{Verdict: rows.Unanswered}
		}
		missing, sure := records.Missing(records.Allows(ctx, dns, domain, g.sources))
		live := records.ReadSPF(ctx, dns, string(domain))
		slices.Sort(live.Records)
		f := rows.Finding{Verdict: rows.ClosedSPF, Found: live.Records}
		switch {
		case sure && len(missing) == 0:
			f.Verdict = rows.Right
			return f
		case !sure || live.Unknown != "", g.included != rows.Right: // what we would advise may mend nothing
			return rows.Finding{Verdict: rows.Unanswered}
		case len(live.Records) == 0:
			f.Verdict = rows.NoSPF
		case len(live.Problems) > 0:
			f.Verdict, missing = rows.BrokenSPF, g.sources
		}
		wanted := live.Advised(missing, string(g.include))
		if slices.Equal(f.Found, []string{wanted}) { // he has done as he was told: it is the provider's record that lacks something
			return rows.Finding{Verdict: rows.Unanswered}
		}
		if len(wanted) > maxWanted {
			wanted = new(records.SPF).Advised(g.sources, string(g.include))
		}
		f.Wanted = []string{wanted}
		return f
	}}
}

// judgeInclude says whether the record that customers are told to include allows all of our addresses.
func (g *ground) judgeInclude(ctx context.Context) rows.Verdict {
	if g.include == "" || len(g.sources) == 0 || g.trouble != "" {
		return rows.Right
	}
	ctx, cancel := context.WithTimeout(ctx, proofTime)
	defer cancel()
	return g.look(ctx, []question{{rows.SPF, string(g.include), func(ctx context.Context, dns host.DNS) rows.Finding {
		switch missing, sure := records.Missing(records.Allows(ctx, dns, g.include, g.sources)); {
		case !sure:
			return rows.Finding{Verdict: rows.Unanswered}
		case len(missing) > 0:
			return rows.Finding{Verdict: rows.ClosedSPF}
		}
		return rows.Finding{Verdict: rows.Right}
	}}})[0].Verdict
}

// keyQuestion is about a record of the key that signs the domain's mail.
func keyQuestion(r records.Record) question {
	return question{rows.DKIM, r.Name, func(ctx context.Context, dns host.DNS) rows.Finding {
		state, _ := r.Live(ctx, dns)
		found, _ := dns.TXT(ctx, r.Name) // it is remembered
		f := rows.Finding{Found: slices.Sorted(slices.Values(found))}
		switch state {
		case records.Right:
			f.Verdict = rows.Right
		case records.Absent:
			f.Verdict, f.Wanted = rows.NoKey, []string{r.Text}
		case records.Wrong:
			f.Verdict, f.Wanted = rows.AnotherKey, []string{r.Text}
		default:
			f.Verdict = rows.Unanswered
		}
		return f
	}}
}
