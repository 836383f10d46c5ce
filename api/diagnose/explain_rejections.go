package diagnose

import (
	"cmp"
	"fmt"
	"time"

	"bsmtpd/api/endpoint"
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

const (
	inboundRejectionLookback = 24 * time.Hour
	maxRejectionScan         = 500 // history entries searched
)

// checkRejections warns about recent mail that was rejected because the account was over quota or disabled, or the
// message was too large. Rejections of spam and unknown recipients are normal and are ignored. ok is false if there
// was no such mail.
func (e *inboundExplainer) checkRejections() (c wire.Check, ok bool) {
	q := &history.Query{Login: e.acct.Login, Direction: history.Inbound, State: history.StateRefused, Since: mail.At(e.now).Add(-inboundRejectionLookback)}
	page, err := e.h.Node.History().Search(q, history.Cursor{}, maxRejectionScan)
	if err != nil {
		return c, false // best effort; a history search reports the error
	}
	for i := range page.Entries {
		entry := &page.Entries[i]
		cause := policy.CauseOf(entry.Reason, entry.Reply)
		if entry.Verdict != history.Reject || cause != policy.CauseOverQuota && cause != policy.CauseTooLarge && cause != policy.CauseDisabled {
			continue
		}
		if e.rejected.count += max(1, entry.Count); e.rejected.last == nil {
			e.rejected.last, e.rejected.cause = entry, cause
		}
	}
	last := e.rejected.last
	if last == nil {
		return c, false
	}
	return endpoint.NewCheck("refused", wire.Warn, fmt.Sprintf("the senders received an error; to list rejected mail: bsmtpd history search --account %s --verdict reject", e.acct.Login),
		"%s for this account %s rejected in the last 24 hours, most recently %s from %s: %s", endpoint.Plural(int(e.rejected.count), "message"), wasWere(e.rejected.count), e.formatAgo(last.At), last.From, cmp.Or(last.Reply, last.Reason)), true
}

func wasWere(n int64) string {
	if n == 1 {
		return "was"
	}
	return "were"
}
