package diagnose

import (
	"cmp"
	"time"

	"bsmtpd/api/finding"
	"bsmtpd/api/historyview"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

const inboundRejectionLookback = 24 * time.Hour

// checkRejections warns about recent mail that was rejected because the account was over quota or disabled, or the
// message was too large. Rejections of spam and unknown recipients are normal and are ignored.
func (e *inboundExplainer) checkRejections() []finding.Finding {
	q := &history.Query{Login: e.acct.Login, Direction: history.Inbound, State: history.StateRefused, Since: mail.At(e.now).Add(-inboundRejectionLookback)}
	var (
		last    *history.Entry
		count   int64
		partial bool
	)
	for entry := range e.scanHistory(q, maxHistoryScan, &partial) {
		cause := policy.ExplainAttempt(&entry.Attempt).Cause
		isLegitimate := cause == policy.CauseOverQuota || cause == policy.CauseTooLarge || cause == policy.CauseDisabled
		if entry.Verdict == history.Reject && isLegitimate {
			count += max(1, entry.Count)
			last = cmp.Or(last, entry)
		}
	}
	switch {
	case last == nil && partial:
		return only(finding.Skipped("refused/unchecked"))
	case last == nil:
		return nil
	}
	e.hasRejected = true
	author := historyview.OtherFrom(string(last.From), e.h.History.HeaderFrom(e.caller, nil, last))
	f := finding.Warn("refused/some", "count", count, "total", messages(count, partial), "age", e.since(last.At),
		"from", last.From, "author", author, "reply", cmp.Or(last.Reply, last.Reason))
	f.Quote = func(locale string) string {
		return i18n.Causes(locale)[string(policy.ExplainAttempt(&last.Attempt).Cause)]
	}
	return only(f)
}
