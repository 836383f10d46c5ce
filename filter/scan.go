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

// messageScan is the whole message on its way through the stages. Each adds what it finds: for all
// recipients, or for one.
type messageScan struct {
	*Transaction
	msg             policy.Message
	view            mimeparse.Summary   // as most programs read it
	views           []mimeparse.Summary // and as others do
	findings        []policy.Finding    // for all
	rcptFindings    [][]policy.Finding  // for each of Visit.to
	auth            msgauth.Report
	scannerHeaders  []string // that engines want in front
	outbound        bool     // a customer sends the message
	hasScannerScore bool     // an engine has given a score
	err             error    // the message cannot be judged now
}

// runStage runs one and counts its time. Who sends what a stage cannot bear must not keep others'
// mail out with it, nor get his own past the filter: it has not been looked at.
func (sc *messageScan) runStage(name string, run func()) {
	if sc.err != nil {
		return
	}
	if sc.dryRun != nil {
		run = sc.dryRun.wrapStage(sc, name, run)
	}
	start := time.Now()
	defer func() {
		sc.filter.metrics.stageSeconds.WithLabelValues(name).Add(time.Since(start).Seconds())
		if p := recover(); p != nil {
			sc.filter.logPanic(name, p)
			sc.addFinding(policy.Finding{Stage: name, Class: policy.Unscanned, Hides: policy.HiddenAnything, Note: "internal filter error (" + name + ")"})
		}
	}()
	run()
}

// parse looks at the message as its recipients' programs would show it, in both ways if they
// differ.
func (sc *messageScan) parse(context.Context) {
	for _, mode := range []mimeparse.Mode{mimeparse.Primary, mimeparse.Alternate} {
		v, err := mimeparse.Summarize(sc.msg.Open(), mode)
		if err != nil {
			sc.err = fmt.Errorf("read the message: %w", err)
			return
		}
		if sc.views = append(sc.views, v); !v.Anomalies.Ambiguous() {
			break
		}
	}
	sc.view = sc.views[0]
}

func (sc *messageScan) addFinding(f policy.Finding) { sc.findings = append(sc.findings, f) }

// checkAuth asks who has really sent the message.
func (sc *messageScan) checkAuth(ctx context.Context) {
	if sc.auth, sc.err = sc.authenticate(ctx, sc.msg); sc.err != nil {
		return
	}
	sc.authResult = &sc.auth
	d := &sc.auth.DMARC
	if d.Result != msgauth.Fail || d.Vouched {
		return
	}
	verdict := policy.Accept
	switch d.Policy {
	case msgauth.PolicyQuarantine, msgauth.PolicyReject:
		verdict = policy.Quarantine
		if sc.view.Header.Get("List-Id") != "" { // a mailing list that changes what it passes on
			verdict = policy.Tag
		}
	}
	if verdict > policy.Accept {
		sc.addFinding(policy.Finding{Stage: "proof", Class: policy.Forged, Action: verdict, Note: "DMARC check failed: " + d.Reason})
	}
}

// checkStructure finds what cannot be read to its end, and is never clean.
func (sc *messageScan) checkStructure(context.Context) {
	var defects mimeparse.Anomalies
	var hidden policy.Hidden
	for i := range sc.views {
		v := &sc.views[i]
		if v.Uninspected {
			hidden |= policy.HiddenFiles
		}
		if v.Uninspected && !defects.Uninspected() || !defects.Unreadable() {
			defects = v.Anomalies
		}
		if v.Anomalies.Has(mimeparse.LongHeader) {
			hidden |= policy.HiddenAuthor
		}
	}
	if defects.Unreadable() {
		sc.addFinding(policy.Finding{Stage: "structure", Class: policy.Unscanned, Hides: hidden, Note: "cannot parse the MIME structure: " + defects.String()})
	}
}

// checkLists lets through whom the customer allows, as far as they are who they say.
func (sc *messageScan) checkLists(ctx context.Context) {
	verified, tempFailed := sc.spfDomains(ctx)
	for _, s := range sc.auth.DKIM {
		switch s.Result {
		case msgauth.Pass:
			verified = append(verified, s.Domain)
		case msgauth.TempError:
			tempFailed = append(tempFailed, s.Domain)
		}
	}
	possible := append(slices.Clip(verified), tempFailed...) // if DNS had answered, and said so
	authors, possibleAuthors := sc.listAuthors()
	for i := range sc.rcpts {
		rcpt := &sc.rcpts[i]
		if rcpt.rules == nil {
			continue
		}
		q := sc.listQuery(rcpt.domain, verified)
		q.Authors = authors
		a, err := sc.queryLists(ctx, rcpt.account.Login, q)
		mayPass := false
		if err == nil && a.PendingAuth != nil && (len(tempFailed) > 0 || !slices.Equal(authors, possibleAuthors)) {
			var b lists.Result
			q.AuthDomains, q.Authors = possible, possibleAuthors
			b, err = sc.queryLists(ctx, rcpt.account.Login, q)
			mayPass = b.Allowed()
		}
		switch {
		case mayPass:
			sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: "lists", Class: policy.Allowed, TempError: true, Note: "cannot verify the sender because of a temporary DNS failure: " + describeEntry(a.PendingAuth)})
		case sc.dryRun != nil && a.PendingAuth != nil:
			sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: "lists", Note: "ignored without an SPF or DKIM pass: " + describeEntry(a.PendingAuth)})
		}
		switch {
		case err != nil:
			sc.err = err
			return
		case a.Allowed():
			sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: "lists", Class: policy.Allowed, Note: describeEntry(a.Entry)})
		case a.Blocked():
			sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: "lists", Class: policy.Forced, Action: sc.blockedVerdict(ctx, rcpt, verified), TempError: mayPass, Note: describeEntry(a.Entry), Reply: blockReply(a.Entry)})
		case rcpt.allowIfVerified: // for nothing
			if reply, listed := sc.checkDNSBL(ctx); listed {
				sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: "lists", Class: policy.Forced, Action: policy.Reject, TempError: mayPass, Note: reply.Text, Reply: reply})
			}
		}
	}
}

// outcomes judges the message for each recipient by what he wants.
func (sc *messageScan) outcomes() ([]policy.Outcome, error) {
	key, err := sc.filter.signingKey()
	if err != nil {
		return nil, err
	}
	out := make([]policy.Outcome, len(sc.rcpts))
	limit := sc.prependLimit()
	for i := range sc.rcpts {
		rcpt := &sc.rcpts[i]
		if rcpt.rules == nil {
			continue
		}
		o := &out[i]
		rules := rcpt.rules
		if rcpt.addr.IsOffice() {
			rules = rules.ForComplaints()
		}
		findings := append(slices.Clip(sc.findings), sc.rcptFindings[i]...)
		o.Decision = rules.Decide(findings)
		if sc.dryRun == nil {
			sc.filter.metrics.verdicts.WithLabelValues(o.Verdict.String()).Inc()
		}
		o.QuarantineUntil = sc.filter.deps.Now().Add(sc.config.QuarantineRetention)
		quota := sc.filter.deps.Limits().QuotaOf(rcpt.account)
		o.QuarantineLimit = quota / 100 * int64(sc.config.QuarantineShare)
		if o.Verdict == policy.Quarantine && sc.msg.Size <= quota && onlyUninspected(rules, findings) {
			o.QuarantineLimit += quota // the space that it would have had in the queue, even if spam fills the share
		}
		if i > 0 && sc.rcpts[i-1].domain == rcpt.domain && out[i-1].Decision == o.Decision { // as in most messages
			o.PrependHeaders, o.SkipBytes = out[i-1].PrependHeaders, out[i-1].SkipBytes
			continue
		}
		sc.buildHeaders(o, rcpt, key, limit)
	}
	if sc.dryRun == nil {
		sc.filter.deferred.record(sc.client.From, sc.rcpts, out, time.Now())
	}
	return out, nil
}

// onlyUninspected reports whether the rules would deliver a message but for content that could not be inspected.
func onlyUninspected(rules *policy.Rules, findings []policy.Finding) bool {
	others := slices.DeleteFunc(slices.Clone(findings), func(f policy.Finding) bool {
		return f.Hides != 0 || f.Class == policy.Unscanned || f.Setting == string(attachment.Unreadable)
	})
	return rules.Decide(others).Verdict < policy.Quarantine
}

// maxPrependBytes bounds, in bytes, what stands in front of all copies together. It goes into one command.
const maxPrependBytes = 1 << 20

// prependLimit is how much may stand in front of each copy.
func (sc *messageScan) prependLimit() int {
	copies := 1
	for i := 1; i < len(sc.rcpts); i++ {
		if sc.rcpts[i].domain != sc.rcpts[i-1].domain {
			copies++
		}
	}
	return min(spool.MaxPrependBytes, maxPrependBytes/copies)
}

// buildHeaders writes what goes in front of a copy. What engines want to add has the room that is left.
func (sc *messageScan) buildHeaders(o *policy.Outcome, rcpt *recipient, key *policy.Key, limit int) {
	var b strings.Builder
	if key != nil {
		h := sc.view.Header
		b.WriteString(policy.Summary{Verdict: min(o.Verdict, policy.Quarantine), Score: o.Score, Node: sc.filter.deps.Node, At: sc.filter.deps.Now(), Reason: o.Reason, Domain: rcpt.domain, Category: o.Category}.
			Header(*key, policy.Identity{MessageID: h.Get("Message-ID"), Date: h.Get("Date"), From: h.Get("From")}))
	}
	if o.Verdict >= policy.Tag {
		b.WriteString(policy.SpamFlag)
	}
	b.WriteString(sc.auth.Header)
	head := ""
	if o.Verdict == policy.Tag && rcpt.rules.SubjectPrefix != "" {
		head, o.SkipBytes, _ = tagSubject(sc.msg.Open(), rcpt.rules.SubjectPrefix, limit-b.Len())
	}
	for _, f := range sc.scannerHeaders {
		if b.Len()+len(f)+len(head) <= limit {
			b.WriteString(f)
		}
	}
	b.WriteString(head)
	o.PrependHeaders = b.String()
}
