package diagnose

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/finding"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/spool"
)

// UnmatchedLoginsFunc returns the recent logins that matched no account, newest first. It may be nil.
type UnmatchedLoginsFunc func(context.Context) []wire.UnmatchedLogin

func (f UnmatchedLoginsFunc) get(ctx context.Context) []wire.UnmatchedLogin {
	if f == nil {
		return nil
	}
	return f(ctx)
}

// sessionsOnOneLine returns the number of online sessions, or 0 if they are not all on one line.
func (e *inboundExplainer) sessionsOnOneLine() int {
	online := slices.DeleteFunc(slices.Clone(e.presence.Sessions), func(s directory.Session) bool { return !s.IsOnline() })
	if len(online) > 1 && slices.ContainsFunc(online[1:], func(s directory.Session) bool { return !e.presence.OnOneLine(s, online[0]) }) {
		return 0
	}
	return len(online)
}

// maxSuggestedNames limits the unmatched user names in the presence check.
const maxSuggestedNames = 3

// checkNoLogin reports an account without login events. It suggests the unmatched user names that have one of the
// account's fixed addresses, or else lists the latest.
func (e *inboundExplainer) checkNoLogin() finding.Finding {
	var names, atOwnAddress []string
	for _, l := range e.unmatched {
		names = append(names, `"`+l.Name+`"`)
		if a, err := netip.ParseAddr(l.Address); err == nil && slices.Contains(e.acct.Addresses, a) {
			atOwnAddress = append(atOwnAddress, `"`+l.Name+`"`)
		}
	}
	switch {
	case len(atOwnAddress) > 0:
		return finding.Skipped("presence/unknown/at-address", "names", joinNames(atOwnAddress, maxSuggestedNames))
	case len(names) > 0:
		return finding.Skipped("presence/unknown/recent", "names", joinNames(names, maxSuggestedNames))
	}
	return finding.Skipped("presence/unknown")
}

func (e *inboundExplainer) checkPresence() finding.Finding {
	p := &e.presence
	session, timedOut := p.TimedOutSession()
	backlog := i18n.If(e.queue.Messages > 0, i18n.T("backlog", "count", e.queue.Messages, "age", e.oldestAge()))
	switch {
	case e.presenceErr != nil:
		return finding.Warn("presence/unreadable", "error", e.presenceErr)
	case timedOut:
		return finding.Warn("presence/offline/timed-out", "age", e.since(session.LastSeen), "backlog", backlog)
	case p.LastEvent == 0:
		return e.checkNoLogin()
	case !p.Online:
		return finding.Warn("presence/offline", "age", e.since(p.Since), "since", formatUTC(p.Since), "backlog", backlog)
	}
	f := finding.OK("presence/online", "age", e.since(p.Since))
	if n := e.sessionsOnOneLine(); n > 1 {
		return f.Case("sessions", "count", n)
	}
	return f
}

// duplicateLoginWindow is how long a duplicate login causes a warning.
const duplicateLoginWindow = 24 * time.Hour

func (e *inboundExplainer) checkDuplicateLogin() finding.Finding {
	p := &e.presence
	args := []any{"age", e.since(p.LastDuplicate), "detail", p.LastDuplicateDetail, "count", p.DuplicateLogins}
	switch {
	case p.DuplicateLogins == 0:
		return finding.OK("double-login/none")
	case e.since(p.LastDuplicate) < duplicateLoginWindow:
		return finding.Warn("double-login/recent", args...)
	}
	return finding.OK("double-login", args...)
}

func (e *inboundExplainer) checkDebounce() finding.Finding {
	q := &e.queue
	left := e.settings.LoginWindow - e.since(q.LastLoginTrigger)
	args := []any{"age", e.since(q.LastLoginTrigger), "left", left, "count", q.Debounced}
	retriesSoon := q.Cause == spool.CauseFastRetry && q.Failures > 0
	switch {
	case q.LastLogin == 0:
		return finding.OK("debounce/never")
	case q.LastLoginTrigger == 0 || left <= 0:
		return finding.OK("debounce/ready", "age", e.since(q.LastLogin))
	case q.Debounced == 0:
		return finding.OK("debounce/waiting", args...)
	case q.Messages == 0 || retriesSoon:
		return finding.OK("debounce/skipped", args...)
	}
	return finding.Warn("debounce/skipped/delaying", args...)
}
