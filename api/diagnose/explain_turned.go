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

// turned is mail for the account that its senders have back, though nothing was wrong with it.
type turned struct {
	last  *history.Entry
	times int64
	why   policy.Cause
}

const (
	turnedSince = 24 * time.Hour
	maxTurned   = 500 // attempts that are looked at
)

// turnedAway tells of it; ok false: there was none. Spam that is refused, and mail for addresses that do not exist, is
// no news.
func (e *explaining) turnedAway() (c wire.Check, ok bool) {
	q := &history.Query{Login: e.acct.Login, Direction: history.Inbound, State: history.StateRefused, Since: mail.At(e.now).Add(-turnedSince)}
	page, err := e.h.Node.History().Search(q, history.Cursor{}, maxTurned)
	if err != nil {
		return c, false // a hint; the history itself tells of its damage
	}
	for i := range page.Entries {
		entry := &page.Entries[i]
		why := policy.CauseOf(entry.Reason, entry.Reply)
		if entry.Verdict != history.Reject || why != policy.CauseOverQuota && why != policy.CauseTooLarge && why != policy.CauseDisabled {
			continue
		}
		if e.turned.times += max(1, entry.Count); e.turned.last == nil {
			e.turned.last, e.turned.why = entry, why
		}
	}
	last := e.turned.last
	if last == nil {
		return c, false
	}
	return endpoint.NewCheck("refused", wire.Warn, fmt.Sprintf("the senders received an error; to list rejected mail: bsmtpd history search --account %s --verdict reject", e.acct.Login),
		"%s for this account %s rejected in the last 24 hours, most recently %s from %s: %s", endpoint.Plural(int(e.turned.times), "message"), wasWere(e.turned.times), e.since(last.At), last.From, cmp.Or(last.Reply, last.Reason)), true
}

func wasWere(n int64) string {
	if n == 1 {
		return "was"
	}
	return "were"
}
