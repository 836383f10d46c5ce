package diagnose

import (
	"cmp"
	"fmt"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/historyview"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// rejectionStats summarizes legitimate mail for the account that was rejected; see
// inboundExplainer.checkRejections.
type rejectionStats struct {
	last  *history.Entry
	count int64
	cause policy.Cause
}

const inboundRejectionLookback = 24 * time.Hour

// checkRejections warns about recent mail that was rejected because the account was over quota or disabled, or the
// message was too large. Rejections of spam and unknown recipients are normal and are ignored. ok is false if the
// account's history has no such mail.
func (e *inboundExplainer) checkRejections() (c wire.Check, ok bool) {
	q := &history.Query{Login: e.acct.Login, Direction: history.Inbound, State: history.StateRefused, Since: mail.At(e.now).Add(-inboundRejectionLookback)}
	var partial bool
	for entry := range e.scanHistory(q, maxHistoryScan, &partial) {
		cause := policy.ExplainAttempt(&entry.Attempt).Cause
		isLegitimate := cause == policy.CauseOverQuota || cause == policy.CauseTooLarge || cause == policy.CauseDisabled
		if entry.Verdict != history.Reject || !isLegitimate {
			continue
		}
		if e.rejected.count += max(1, entry.Count); e.rejected.last == nil {
			e.rejected.last, e.rejected.cause = entry, cause
		}
	}
	last, search := e.rejected.last, fmt.Sprintf("bsmtpd history search --account %s --verdict reject", e.acct.Login)
	if last == nil {
		return endpoint.NewCheck("refused", wire.Skipped, "", "not all recent rejections could be checked; to list them: %s --received --since 24h --limit 0", search), partial
	}
	when := e.formatAgo(last.At)
	if last.From != "" { // an aggregate has no sender
		when += " from " + string(last.From)
	}
	if from := historyview.OtherFrom(string(last.From), e.h.History.HeaderFrom(e.caller, nil, last)); from != "" {
		when += " (From: " + from + ")"
	}
	return endpoint.NewCheck("refused", wire.Warn, "the senders received an error; to list rejected mail: "+search,
		"%s for this account %s rejected in the last 24 hours, most recently %s: %s", countMessages(int(e.rejected.count), partial), wasWere(e.rejected.count), when, cmp.Or(last.Reply, last.Reason)), true
}

func wasWere(n int64) string {
	if n == 1 {
		return "was"
	}
	return "were"
}
