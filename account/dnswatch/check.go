package dnswatch

import (
	"context"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// checkTimeout limits one recordCheck on one resolver. It allows for one retransmission.
const checkTimeout = 8 * time.Second

// Limits on the untrusted DNS data stored in a finding.
const (
	maxFoundRecords = 10
	maxRecordBytes  = 500 // per record
)

// recordCheck is the check of one DNS record. evaluate returns the verdict and the found and expected values.
type recordCheck struct {
	kind     findings.RecordKind
	name     string
	evaluate func(context.Context, host.DNS) findings.Finding
}

// CheckDomain checks a domain's DNS records once, without storing the result. It returns mail.Unavailable if fewer
// than two resolvers are usable.
func (w *Watcher) CheckDomain(ctx context.Context, acct *directory.Account, d *directory.Domain) (findings.Findings, error) {
	stored, err := w.deps.Findings.Status(findings.Key{Login: d.Login, Domain: d.Name})
	if err != nil {
		return nil, err
	}
	env := w.currentEnv(ctx)
	if env.problem != "" {
		return nil, mail.Fail(mail.Unavailable, env.problem)
	}
	results, err := w.checkDomain(ctx, env, acct, d, stored.Faults.Has(findings.SPF))
	if ctx.Err() != nil && results != nil { // return the partial results
		return results, nil
	}
	return results, err
}

// checkDomain checks all monitored records of a domain. It checks SPF if the domain has recently sent mail through
// this server, or if wrongSPF indicates an unresolved SPF fault. If ctx ends early, it returns the partial results
// with ctx's error.
func (w *Watcher) checkDomain(ctx context.Context, env *environment, acct *directory.Account, d *directory.Domain, wrongSPF bool) (findings.Findings, error) {
	checks := []recordCheck{env.mxCheck(d.Name, d.BackupMX)}
	if d.IsPushed() && !d.BackupMX { // a primary MX receives mail directly
		checks = append(checks, env.bypassCheck("mail.", acct, d), env.bypassCheck("mx.", acct, d))
	}
	if len(env.sources) > 0 || env.sourcesIncomplete {
		sent, err := w.hasSentRecently(d)
		if err != nil {
			return nil, err
		}
		if sent || wrongSPF {
			checks = append(checks, env.spfCheck(d.Name))
		}
	}
	keys, err := w.deps.Relay.DKIM(d.Login, d.Name)
	if err != nil && mail.KindOf(err) != mail.Broken { // a corrupt key is not used for signing
		return nil, err
	}
	if k := keys.ActiveKey(); k != nil {
		published, _ := dnsrecords.DKIMRecords(d.Name, k)
		for _, r := range published {
			checks = append(checks, dkimCheck(r))
		}
	}
	return env.runChecks(ctx, checks), ctx.Err()
}

// hasSentRecently reports whether the domain has sent outbound mail in this month or the previous one.
func (w *Watcher) hasSentRecently(d *directory.Domain) (sent bool, err error) {
	month := relay.MonthOf(w.deps.Now())
	for _, m := range []relay.Month{month, month.Add(-1)} {
		for u := range w.deps.Relay.Usage(d.Login, m, &err) {
			if u.Domain == d.Name && u.Out.Messages > 0 {
				return true, nil
			}
		}
	}
	return false, err
}

// runChecks runs checks in order. The first must be for the domain's own name. If it finds that the domain does not
// exist or gets no answer, the other lookups are skipped.
func (env *environment) runChecks(ctx context.Context, checks []recordCheck) (out findings.Findings) {
	resolvers := make([]host.DNS, len(env.resolvers))
	for i, r := range env.resolvers {
		resolvers[i] = newCachingResolver(r.DNS)
	}
	for i, c := range checks {
		f := findings.Finding{Verdict: findings.NoAnswer}
		if i == 0 || out[0].Verdict != findings.NoAnswer {
			f = confirmedFinding(ctx, resolvers, c)
		}
		f.Kind, f.Name = c.kind, c.name
		if out = append(out, f); f.Verdict == findings.NXDomain {
			break
		}
	}
	return out
}

// confirmedFinding runs c on the resolvers in order. An OK from the first resolver that answers is final. A fault
// must be confirmed by a second resolver.
func confirmedFinding(ctx context.Context, resolvers []host.DNS, c recordCheck) findings.Finding {
	var first *findings.Finding
	for _, dns := range resolvers {
		checkCtx, cancel := context.WithTimeout(ctx, checkTimeout)
		f := c.evaluate(checkCtx, dns)
		cancel()
		f.Kind, f.Found = c.kind, truncateRecords(f.Found)
		switch {
		case f.Verdict.IsUnknown():
		case first == nil && f.Verdict == findings.OK:
			return f
		case first == nil:
			first = &f
		case first.Equivalent(f):
			return *first
		default:
			return findings.Finding{Verdict: findings.Inconsistent}
		}
	}
	return findings.Finding{Verdict: findings.NoAnswer}
}

// truncateRecords returns a printable copy of found, limited to maxFoundRecords and maxRecordBytes.
func truncateRecords(found []string) []string {
	found = dnsrecords.Printable(found[:min(len(found), maxFoundRecords)])
	for i, text := range found {
		found[i] = mail.Shorten(text, maxRecordBytes, "…")
	}
	return found
}
