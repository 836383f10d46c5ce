package filter

import (
	"context"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// What customers send to the world passes these stages. Who has sent it is known, so nobody asks
// for proofs; and which files somebody wants is for those to say who get them.
var leaving = []struct {
	name string
	look func(*look, context.Context)
}{
	{"reading", (*look).read},
	{"engines", (*look).engines},
	{"structure", (*look).structure},
	{"words", (*look).words},
}

// Holds names the engine that is down, while mail to the world has to wait for it; empty: none.
func (f *Filter) Holds() string { return f.outage.keeps(time.Now()) }

// Leaving looks at a message that a customer sends to the world.
func (f *Filter) Leaving(ctx context.Context, by policy.Visitor, from mail.Login, to []mail.Address, text policy.Text) (policy.Leaving, error) {
	v := f.Visit(by)
	v.owner = from
	rules := policy.Resolve(v.set.defaults)
	account := &directory.Account{Login: from}
	for _, a := range to {
		v.to = append(v.to, addressee{to: a, domain: a.Domain(), account: account, rules: &rules})
	}
	l := &look{Visit: v, text: text, outbound: true, own: make([][]policy.Finding, len(v.to))}
	for _, stage := range leaving {
		l.stage(stage.name, func() { stage.look(l, ctx) })
	}
	if l.err != nil {
		return policy.Leaving{}, l.err
	}
	out := l.leaves(&rules)
	f.m.leaving.WithLabelValues(out.Verdict.String()).Inc()
	return out, nil
}

// leaves judges it. It is refused for a virus, or where an engine would refuse it; what only the
// classifier holds against it is a doubt.
func (l *look) leaves(rules *policy.Rules) (out policy.Leaving) {
	var engines, words float64
	var against []string
	decided, unscanned := policy.Accept, ""
	for _, f := range slices.Concat(append([][]policy.Finding{l.found}, l.own...)...) {
		switch f.Class {
		case policy.Virus:
			return policy.Leaving{Verdict: policy.Reject, Virus: strings.TrimPrefix(f.Note, virusNote), Why: f.Note}
		case policy.Unscanned:
			if f.Hides&policy.HiddenVirus != 0 && decided != policy.Reject { // a stage failed
				decided, out.Why = policy.Defer, f.Note
			}
		case policy.Decided:
			if f.Hides&policy.HiddenVirus != 0 {
				unscanned = f.Note
			}
			if decided != policy.Reject && (f.Asks > decided || f.Asks == policy.Reject) {
				decided, out.Why = f.Asks, f.Note
			}
		case policy.Opinion:
			if f.Stage == "words" {
				words = max(words, f.Score)
			} else {
				engines += f.Score
			}
			if f.Score > 0 && f.Note != "" && !slices.Contains(against, f.Note) {
				against = append(against, f.Note)
			}
		}
	}
	out.Score = engines + words
	switch {
	case decided == policy.Reject || decided == policy.Defer:
		out.Verdict = decided
		return out
	case engines >= certain:
		out.Verdict = policy.Reject
	case unscanned != "": // outbound mail has no quarantine
		return policy.Leaving{Verdict: policy.Reject, Unscanned: true, Why: unscanned}
	case decided > policy.Accept || out.Score >= rules.SpamScore:
		out.Verdict = policy.Tag
	}
	if out.Verdict > policy.Accept && len(against) > 0 {
		out.Why = strings.Join(against, ", ")
	}
	return out
}
