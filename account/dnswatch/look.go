package dnswatch

import (
	"context"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// questionTime is what one resolver gets for one question: enough to ask it a second time.
const questionTime = 8 * time.Second

// What is kept of a stranger's records.
const (
	maxFound = 10
	maxText  = 500 // bytes
)

// question is about one record. judge gives its verdict, what is found and what is wanted.
type question struct {
	topic findings.RecordKind
	name  string
	judge func(context.Context, host.DNS) findings.Finding
}

// Look says what stands in DNS now. It is one try, and nothing is written down. mail.Unavailable: the
// resolvers cannot be believed.
func (w *Watcher) Look(ctx context.Context, acct *directory.Account, d *directory.Domain) (findings.Findings, error) {
	was, err := w.d.Rows.Status(findings.Key{Login: d.Login, Domain: d.Name})
	if err != nil {
		return nil, err
	}
	g := w.stand(ctx)
	if g.trouble != "" {
		return nil, mail.Fail(mail.Unavailable, g.trouble)
	}
	look, err := w.look(ctx, g, acct, d, was.Faults.Has(findings.SPF))
	if ctx.Err() != nil && look != nil { // the caller hears what there was time for
		return look, nil
	}
	return look, err
}

// look asks about all that is watched of a domain. The SPF record is, while the domain sends by us, and then
// until it is right (wrongSPF). A look that was cut short comes with the context's error.
func (w *Watcher) look(ctx context.Context, g *ground, acct *directory.Account, d *directory.Domain, wrongSPF bool) (findings.Findings, error) {
	all := []question{g.mxQuestion(d.Name)}
	if d.Pushed() {
		all = append(all, g.hostQuestion("mail.", acct, d), g.hostQuestion("mx.", acct, d))
	}
	if len(g.sources) > 0 || g.partial {
		sends, err := w.sends(d)
		if err != nil {
			return nil, err
		}
		if sends || wrongSPF {
			all = append(all, g.spfQuestion(d.Name))
		}
	}
	keys, err := w.d.Relay.DKIM(d.Login, d.Name)
	if err != nil && mail.KindOf(err) != mail.Broken { // a damaged key signs nothing
		return nil, err
	}
	if k := keys.ActiveKey(); k != nil {
		published, _ := dnsrecords.Of(d.Name, k)
		for _, r := range published {
			all = append(all, keyQuestion(r))
		}
	}
	return g.look(ctx, all), ctx.Err()
}

// sends reports whether mail has left in a domain's name in this month or the one before.
func (w *Watcher) sends(d *directory.Domain) (is bool, err error) {
	month := relay.MonthOf(w.d.Now())
	for _, m := range []relay.Month{month, month.Add(-1)} {
		for u := range w.d.Relay.Usage(d.Login, m, &err) {
			if u.Domain == d.Name && u.Out.Messages > 0 {
				return true, nil
			}
		}
	}
	return false, err
}

// look asks the questions, of which the first is about the domain itself. Where the domain is gone, or nobody
// answers for it, the others are spared.
func (g *ground) look(ctx context.Context, all []question) (out findings.Findings) {
	resolvers := make([]host.DNS, len(g.resolvers))
	for i, r := range g.resolvers {
		resolvers[i] = remembering(r.DNS)
	}
	for i, q := range all {
		f := findings.Finding{Verdict: findings.NoAnswer}
		if i == 0 || out[0].Verdict != findings.NoAnswer {
			f = agreed(ctx, resolvers, q)
		}
		f.Kind, f.Name = q.topic, q.name
		if out = append(out, f); f.Verdict == findings.NXDomain {
			break
		}
	}
	return out
}

// agreed is what the resolvers say together. That a record is right, the first to answer says alone; a fault
// takes two that see the same one.
func agreed(ctx context.Context, resolvers []host.DNS, q question) findings.Finding {
	var first *findings.Finding
	for _, dns := range resolvers {
		qctx, cancel := context.WithTimeout(ctx, questionTime)
		f := q.judge(qctx, dns)
		cancel()
		f.Kind, f.Found = q.topic, cut(f.Found)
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

// cut bounds what is found.
func cut(found []string) []string {
	found = slices.Clone(found[:min(len(found), maxFound)])
	for i, text := range found {
		if len(text) > maxText {
			text = text[:maxText] + "…"
		}
		found[i] = strings.ToValidUTF8(text, "?")
	}
	return found
}
