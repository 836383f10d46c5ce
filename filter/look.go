package filter

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/filter/attachment"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/msgauth"
	"bsmtpd/spool"
)

// look is the whole message on its way through the stages. Each adds what it finds: for all
// recipients, or for one.
type look struct {
	*Visit
	text     policy.Text
	view     mimeparse.Summary   // as most programs read it
	views    []mimeparse.Summary // and as others do
	found    []policy.Finding    // for all
	own      [][]policy.Finding  // for each of Visit.to
	proof_   msgauth.Report
	fields   []string // that engines want in front
	outbound bool     // a customer sends the message
	scored   bool     // an engine has given a score
	err      error    // the message cannot be judged now
}

// stage runs one and counts its time. Who sends what a stage cannot bear must not keep others'
// mail out with it, nor get his own past the filter: it has not been looked at.
func (l *look) stage(name string, run func()) {
	if l.err != nil {
		return
	}
	if l.trial != nil {
		run = l.trial.noting(l, name, run)
	}
	began := time.Now()
	defer func() {
		l.f.m.spent.WithLabelValues(name).Add(time.Since(began).Seconds())
		if p := recover(); p != nil {
			l.f.broke(name, p)
			l.finds(policy.Finding{Stage: name, Class: policy.Unscanned, Hides: policy.HiddenAnything, Note: "internal filter error (" + name + ")"})
		}
	}()
	run()
}

// read looks at the message as its recipients' programs would show it, in both ways if they
// differ.
func (l *look) read(context.Context) {
	for _, how := range []mimeparse.Mode{mimeparse.Primary, mimeparse.Alternate} {
		v, err := mimeparse.Summarize(l.text.Open(), how)
		if err != nil {
			l.err = fmt.Errorf("read the message: %w", err)
			return
		}
		if l.views = append(l.views, v); !v.Anomalies.Ambiguous() {
			break
		}
	}
	l.view = l.views[0]
}

func (l *look) finds(f policy.Finding) { l.found = append(l.found, f) }

// proof asks who has really sent the message.
func (l *look) proof(ctx context.Context) {
	if l.proof_, l.err = l.authenticate(ctx, l.text); l.err != nil {
		return
	}
	l.seen = &l.proof_
	d := &l.proof_.DMARC
	if d.Result != msgauth.Fail || d.Vouched {
		return
	}
	asks := policy.Accept
	switch d.Policy {
	case msgauth.PolicyQuarantine, msgauth.PolicyReject:
		asks = policy.Quarantine
		if l.view.Header.Get("List-Id") != "" { // a mailing list that changes what it passes on
			asks = policy.Tag
		}
	}
	if asks > policy.Accept {
		l.finds(policy.Finding{Stage: "proof", Class: policy.Forged, Asks: asks, Note: "DMARC check failed: " + d.Reason})
	}
}

// structure finds what cannot be read to its end, and is never clean.
func (l *look) structure(context.Context) {
	var odd mimeparse.Anomalies
	var hides policy.Hidden
	for i := range l.views {
		v := &l.views[i]
		if v.Uninspected {
			hides |= policy.HiddenFiles
		}
		if v.Uninspected && !odd.Uninspected() || !odd.Unreadable() {
			odd = v.Anomalies
		}
		if v.Anomalies.Has(mimeparse.LongHeader) {
			hides |= policy.HiddenAuthor
		}
	}
	if odd.Unreadable() {
		l.finds(policy.Finding{Stage: "structure", Class: policy.Unscanned, Hides: hides, Note: "cannot parse the MIME structure: " + odd.String()})
	}
}

// lists lets through whom the customer allows, as far as they are who they say.
func (l *look) lists(ctx context.Context) {
	proven, open := l.proven(ctx)
	for _, s := range l.proof_.DKIM {
		switch s.Result {
		case msgauth.Pass:
			proven = append(proven, s.Domain)
		case msgauth.TempError:
			open = append(open, s.Domain)
		}
	}
	all := append(slices.Clip(proven), open...) // if DNS had answered, and said so
	authors, atBest := l.shown()
	for i := range l.to {
		who := &l.to[i]
		if who.rules == nil {
			continue
		}
		q := l.question(who.domain, proven)
		q.Authors = authors
		a, err := l.listed(ctx, who.account.Login, q)
		mayPass := false
		if err == nil && a.Unproven != nil && (len(open) > 0 || !slices.Equal(authors, atBest)) {
			var b lists.Answer
			q.Proven, q.Authors = all, atBest
			b, err = l.listed(ctx, who.account.Login, q)
			mayPass = b.Allowed()
		}
		switch {
		case mayPass:
			l.own[i] = append(l.own[i], policy.Finding{Stage: "lists", Class: policy.Allowed, Open: true, Note: "cannot verify the sender because of a temporary DNS failure: " + why(a.Unproven)})
		case l.trial != nil && a.Unproven != nil:
			l.own[i] = append(l.own[i], policy.Finding{Stage: "lists", Note: "ignored without an SPF or DKIM pass: " + why(a.Unproven)})
		}
		switch {
		case err != nil:
			l.err = err
			return
		case a.Allowed():
			l.own[i] = append(l.own[i], policy.Finding{Stage: "lists", Class: policy.Allowed, Note: why(a.Entry)})
		case a.Blocked():
			l.own[i] = append(l.own[i], policy.Finding{Stage: "lists", Class: policy.Decided, Asks: l.unwanted(ctx, who, proven), Open: mayPass, Note: why(a.Entry), Reply: blockedBy(a.Entry)})
		case who.trusted: // for nothing
			if reply, is := l.onBlockLists(ctx); is {
				l.own[i] = append(l.own[i], policy.Finding{Stage: "lists", Class: policy.Decided, Asks: policy.Reject, Open: mayPass, Note: reply.Text, Reply: reply})
			}
		}
	}
}

// outcomes judges the message for each recipient by what he wants.
func (l *look) outcomes() ([]policy.Outcome, error) {
	key, err := l.f.newestKey()
	if err != nil {
		return nil, err
	}
	out := make([]policy.Outcome, len(l.to))
	room := l.room()
	for i := range l.to {
		who := &l.to[i]
		if who.rules == nil {
			continue
		}
		o := &out[i]
		rules := who.rules
		if who.to.IsOffice() {
			rules = rules.ForComplaints()
		}
		findings := append(slices.Clip(l.found), l.own[i]...)
		o.Ruling = rules.Judge(findings)
		if l.trial == nil {
			l.f.m.verdicts.WithLabelValues(o.Verdict.String()).Inc()
		}
		o.Until = l.f.deps.Now().Add(l.set.QuarantineLife)
		quota := l.f.deps.Limits().QuotaOf(who.account)
		o.Room = quota / 100 * int64(l.set.QuarantineShare)
		if o.Verdict == policy.Quarantine && l.text.Size <= quota && onlyUninspected(rules, findings) {
			o.Room += quota // the space that it would have had in the queue, even if spam fills the share
		}
		if i > 0 && l.to[i-1].domain == who.domain && out[i-1].Ruling == o.Ruling { // as in most messages
			o.Fields, o.Skip = out[i-1].Fields, out[i-1].Skip
			continue
		}
		l.mark(o, who, key, room)
	}
	if l.trial == nil {
		l.f.waiting.after(l.by.From, l.to, out, time.Now())
	}
	return out, nil
}

// onlyUninspected reports whether the rules would deliver a message but for content that could not be inspected.
func onlyUninspected(rules *policy.Rules, findings []policy.Finding) bool {
	others := slices.DeleteFunc(slices.Clone(findings), func(f policy.Finding) bool {
		return f.Hides != 0 || f.Class == policy.Unscanned || f.Setting == string(attachment.Closed)
	})
	return rules.Judge(others).Verdict < policy.Quarantine
}

// maxMarks bounds, in bytes, what stands in front of all copies together. It goes into one command.
const maxMarks = 1 << 20

// room is how much may stand in front of each copy.
func (l *look) room() int {
	copies := 1
	for i := 1; i < len(l.to); i++ {
		if l.to[i].domain != l.to[i-1].domain {
			copies++
		}
	}
	return min(spool.MaxPrependBytes, maxMarks/copies)
}

// mark writes what goes in front of a copy. What engines want to add has the room that is left.
func (l *look) mark(o *policy.Outcome, who *addressee, key *policy.Key, room int) {
	var b strings.Builder
	if key != nil {
		h := l.view.Header
		b.WriteString(policy.Summary{Verdict: min(o.Verdict, policy.Quarantine), Score: o.Score, Node: l.f.deps.Node, At: l.f.deps.Now(), Why: o.Why, For: who.domain, Apart: o.Apart}.
			Line(*key, policy.Identity{MessageID: h.Get("Message-ID"), Date: h.Get("Date"), From: h.Get("From")}))
	}
	if o.Verdict >= policy.Tag {
		b.WriteString(policy.SpamFlag)
	}
	b.WriteString(l.proof_.Header)
	head := ""
	if o.Verdict == policy.Tag && who.rules.Subject != "" {
		head, o.Skip, _ = retitled(l.text.Open(), who.rules.Subject, room-b.Len())
	}
	for _, f := range l.fields {
		if b.Len()+len(f)+len(head) <= room {
			b.WriteString(f)
		}
	}
	b.WriteString(head)
	o.Fields = b.String()
}
