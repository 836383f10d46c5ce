package filter

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"bsmtpd/filter/attachment"
	"bsmtpd/filter/classifier"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/msgauth"
	"bsmtpd/spool"
)

// messageScan holds the state of a message as it passes through the data stages. Each stage adds findings for all
// recipients or for individual ones.
type messageScan struct {
	*Transaction
	msg             policy.Message
	view            mimeparse.Summary   // the Primary interpretation, views[0]
	views           []mimeparse.Summary // indexed by mimeparse.Mode; includes Alternate if the message is ambiguous
	report          mimeparse.Report    // empty unless the message is a bounce or similar report
	findings        []policy.Finding    // apply to all recipients
	rcptFindings    [][]policy.Finding  // indexed like Transaction.rcpts
	auth            msgauth.Report
	hasForgedSender bool
	verifiedAuthor  mail.Address                  // the only author, if authenticated; set by scoreSender
	reputation      *learned.Reputation           // of verifiedAuthor's domain; nil until it is read
	parsedAuthors   []mimeparse.Address           // see authors
	scannerHeaders  []string                      // headers that scanners asked to prepend
	outbound        bool                          // the message is a customer's outbound mail
	scannerScore    scannerScore                  // the contribution of Rspamd
	domainListed    bool                          // a domain blocklist has matched
	fingerprint     classifier.CompactFingerprint // set by classify if votes can apply
	err             error                         // set if no verdict is possible now
}

// runStage runs a stage and records its duration. A panic marks the message as unscanned, so that a message that
// triggers a bug neither blocks other mail nor bypasses the filter.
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
			sc.addFinding(policy.Finding{Stage: name, Class: policy.Unscanned, Hides: policy.HiddenAll, Note: "internal filter error (" + name + ")"})
		}
	}()
	run()
}

// parse parses the message as a mail client would, in both modes if it is ambiguous.
func (sc *messageScan) parse(context.Context) {
	for _, mode := range []mimeparse.Mode{mimeparse.Primary, mimeparse.Alternate} {
		v, err := sc.filter.summarize(sc.msg.Open(), mode)
		if err != nil {
			sc.err = fmt.Errorf("read the message: %w", err)
			return
		}
		if sc.views = append(sc.views, v); !v.Anomalies.Ambiguous() {
			break
		}
	}
	sc.view = sc.views[0]
	sc.report = sc.view.Report(isMailSystem(sc.client.From))
}

// summarize is like mimeparse.Summarize, but reuses the buffers of an earlier message.
func (f *Filter) summarize(r io.Reader, mode mimeparse.Mode) (mimeparse.Summary, error) {
	m, ok := f.parsers.Get().(*mimeparse.Message)
	if ok {
		m.Reset(r, mode)
	} else {
		m = mimeparse.Open(r, mode)
	}
	defer f.parsers.Put(m)
	return m.Summarize()
}

// findingsFor returns the findings that apply to recipient i. The caller must not modify them.
func (sc *messageScan) findingsFor(i int) []policy.Finding {
	if len(sc.findings) == 0 {
		return sc.rcptFindings[i]
	}
	return slices.Concat(sc.findings, sc.rcptFindings[i])
}

func (sc *messageScan) addFinding(f policy.Finding) { sc.findings = append(sc.findings, f) }

// checkAuth authenticates the message and adds a finding if it fails an enforcing DMARC policy.
func (sc *messageScan) checkAuth(ctx context.Context) {
	if sc.auth, sc.err = sc.authenticate(ctx, sc.msg); sc.err != nil {
		return
	}
	sc.authResult = &sc.auth
	sc.hasForgedSender = sc.isSenderForged(ctx, func() msgauth.Report { return sc.auth })
	d := &sc.auth.DMARC
	if d.Result != msgauth.Fail || d.Vouched {
		return
	}
	verdict := policy.Accept
	switch d.Policy {
	case msgauth.PolicyQuarantine, msgauth.PolicyReject:
		verdict = policy.Quarantine
		if sc.view.Header.Get("List-Id") != "" { // probably a mailing list that modifies messages
			verdict = policy.Tag
		}
	}
	if verdict > policy.Accept {
		sc.addFinding(policy.Finding{Stage: "proof", Class: policy.Forged, Action: verdict, Note: "DMARC check failed: " + d.Reason})
	}
}

// checkStructure marks a message as unscanned if its MIME structure cannot be parsed completely.
func (sc *messageScan) checkStructure(context.Context) {
	var defects mimeparse.Anomalies
	var hidden policy.Hidden
	for i := range sc.views {
		v := &sc.views[i]
		if sc.hasTruncatedOriginal(v) {
			continue
		}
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

// checkLists applies the allowlists and blocklists for each recipient, now that the authors and the authenticated
// domains are known.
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
	possible := append(slices.Clip(verified), tempFailed...) // the best case, had the failed DNS lookups succeeded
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
			entry := *a.Entry
			entry.Pattern = lists.Pattern(mail.MarkContent(entry.Pattern)) // the envelope has passed, so this is the From address
			sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: "lists", Class: policy.Forced, Action: sc.blockedVerdict(ctx, rcpt, verified),
				Cause: policy.CauseBlocked, TempError: mayPass, Note: describeEntry(&entry), Reply: blockReply(&entry)})
		case rcpt.allowIfVerified: // the allow entry did not apply, so run the DNSBL check skipped at RCPT
			if reply, listed := sc.checkDNSBL(ctx); listed {
				sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: "lists", Class: policy.Forced, Action: policy.Reject,
					Cause: policy.CauseDNSBL, TempError: mayPass, Note: reply.Text, Reply: reply})
			}
		}
	}
}

// outcomes applies each recipient's rules to the findings.
func (sc *messageScan) outcomes() ([]policy.Outcome, error) {
	key, err := sc.filter.signingKey()
	if err != nil {
		return nil, err
	}
	out := make([]policy.Outcome, len(sc.rcpts))
	spam := make([]bool, len(sc.rcpts))
	for i := range sc.rcpts {
		rcpt := &sc.rcpts[i]
		o := &out[i]
		rules, findings := rcpt.rules, sc.findingsFor(i)
		switch {
		case rules == nil && len(sc.rcptFindings[i]) == 0:
			continue
		case rules == nil: // blocklists also protect unfiltered accounts; see checkOriginalClient
			rules, findings = &policy.Rules{}, sc.rcptFindings[i]
		case rcpt.addr.IsOffice():
			rules = rules.ForComplaints()
		}
		if rcpt.ownPost && sc.isOnlyAuthorDomain(rcpt.domain) {
			findings = withoutDMARC(findings)
		}
		if rules = limitToTag(rules, findings); sc.client.Upstream {
			o.Decision = upstreamDecision(rules, findings)
		} else {
			o.Decision = rules.Decide(findings)
		}
		if sc.dryRun == nil {
			sc.filter.metrics.verdicts.WithLabelValues(o.Verdict.String()).Inc()
		}
		o.QuarantineUntil = sc.filter.deps.Now().Add(sc.config.QuarantineRetention)
		quota := sc.filter.deps.Limits().QuotaOf(rcpt.holder)
		o.QuarantineLimit = quota / 100 * int64(sc.config.QuarantineShare)
		if o.Verdict == policy.Quarantine && sc.msg.Size <= quota && onlyUninspected(rules, findings) {
			o.QuarantineLimit += quota // the space that it would have had in the queue, even if spam fills the share
		}
		spam[i] = isSpam(rules, findings, o.Verdict)
	}
	limit, marks := sc.prependLimit(), sc.spamMarks(out)
	for i := range sc.rcpts {
		rcpt, o := &sc.rcpts[i], &out[i]
		sameSettings := i > 0 && sc.rcpts[i-1].domain == rcpt.domain && sc.rcpts[i-1].rules == rcpt.rules
		switch {
		case rcpt.rules == nil && len(sc.rcptFindings[i]) == 0:
		case sameSettings && out[i-1].Decision == o.Decision && marks[i-1] == marks[i]:
			o.PrependHeaders, o.SkipBytes = out[i-1].PrependHeaders, out[i-1].SkipBytes // the common case
		default:
			sc.buildHeaders(o, rcpt, key, limit, spam[i], marks[i])
		}
	}
	if sc.dryRun == nil {
		sc.filter.deferred.record(sc.client.From, sc.rcpts, out, time.Now())
	}
	sc.noteRefusals(out)
	sc.noteSignals(out)
	sc.noteFingerprint(out)
	return out, nil
}

// noteSignals lists the signals of accepted mail as its reason, for the history. A single signal needs no list, because
// the score is recorded. The details are omitted, because they would quote the content of wanted mail.
func (sc *messageScan) noteSignals(outcomes []policy.Outcome) {
	for i := range outcomes {
		if outcomes[i].Verdict != policy.Accept || outcomes[i].Reason != "" || sc.rcpts[i].rules == nil {
			continue
		}
		findings := sc.findingsFor(i)
		signals := policy.Signals(findings)
		if len(signals) < 2 || slices.ContainsFunc(findings, func(f policy.Finding) bool { return f.Class == policy.Allowed && !f.TempError }) {
			continue // the signals of an allowlisted sender do not count
		}
		outcomes[i].Reason = briefSignals(signals)
		outcomes[i].Cause = policy.CauseSpam
	}
}

// briefSignals lists signals as a reason, after removing their details.
func briefSignals(signals []policy.Signal) string {
	for i := range signals {
		signals[i].Detail = ""
	}
	return policy.FormatSignals(signals)
}

// onlyUninspected reports whether the rules would deliver the message if it had no uninspectable content.
func onlyUninspected(rules *policy.Rules, findings []policy.Finding) bool {
	return rules.Decide(withoutUninspected(findings)).Verdict < policy.Quarantine
}

// isSpam reports whether a message with verdict v gets the spam flag. Content that could not be inspected is no
// reason for it.
func isSpam(rules *policy.Rules, findings []policy.Finding, v policy.Verdict) bool {
	return v == policy.Tag || v > policy.Tag && rules.Decide(withoutUninspected(findings)).Verdict > policy.Accept
}

// withoutUninspected returns the findings that do not result from uninspectable content.
func withoutUninspected(findings []policy.Finding) []policy.Finding {
	return slices.DeleteFunc(slices.Clone(findings), func(f policy.Finding) bool {
		return f.Hides != 0 || f.Class == policy.Unscanned || f.Setting == string(attachment.Unreadable)
	})
}

// withoutDMARC returns the findings other than a DMARC failure.
func withoutDMARC(findings []policy.Finding) []policy.Finding {
	return slices.DeleteFunc(slices.Clone(findings), func(f policy.Finding) bool { return f.Class == policy.Forged })
}

// maxPrependBytes limits the total size of the headers prepended to all copies of a message, because they are
// stored by one command.
const maxPrependBytes = 1 << 20

// prependLimit returns the maximum size of the headers prepended to each copy.
func (sc *messageScan) prependLimit() int {
	copies := 1
	for i := 1; i < len(sc.rcpts); i++ {
		if a, b := &sc.rcpts[i-1], &sc.rcpts[i]; a.domain != b.domain || a.holder.Login != b.holder.Login {
			copies++
		}
	}
	for i := range sc.rcpts {
		if forward := sc.rcpts[i].forward; forward != nil {
			copies += len(forward.Holders)
		}
	}
	return min(spool.MaxPrependBytes, maxPrependBytes/copies)
}

// typicalSummaryBytes is the size of a summary header without a reason, rounded up.
const typicalSummaryBytes = 224

// buildHeaders sets the headers to prepend to a recipient's copy. Headers requested by scanners are included only
// if they still fit within limit.
func (sc *messageScan) buildHeaders(o *policy.Outcome, rcpt *recipient, key *policy.Key, limit int, spam bool, marks spamMarks) {
	var b strings.Builder
	b.Grow(typicalSummaryBytes + len(sc.auth.Header))
	if key != nil {
		summary := policy.Summary{
			Verdict: min(o.Verdict, policy.Quarantine), Score: o.Score, Category: o.Category,
			Reason: o.Reason, Cause: o.Cause, Files: o.Files,
			Node: sc.filter.deps.Node, At: sc.filter.deps.Now(), Domain: rcpt.domain, Junk: marks.junk, Forged: marks.forged, Base: marks.base,
		}
		b.WriteString(summary.Header(*key, policy.IdentityOf(sc.view.Header.Get)))
	}
	if spam {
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
