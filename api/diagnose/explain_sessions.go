package diagnose

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail/fault"
)

// UnmatchedLoginsFunc returns the recent logins that matched no account, newest first. It may be nil.
type UnmatchedLoginsFunc func(context.Context) []wire.UnmatchedLogin

func (f UnmatchedLoginsFunc) get(ctx context.Context) []wire.UnmatchedLogin {
	if f == nil {
		return nil
	}
	return f(ctx)
}

// routeVerdict returns the account's verdict for a domain's failed route check. A missing or stale dynamic address is
// normal while the customer is offline, and otherwise the reason why mail waits.
func (e *inboundExplainer) routeVerdict(c *wire.Check, cause fault.Cause) wire.Verdict {
	switch {
	case !cause.IsDynamicAddress(), e.route.IsStale():
		return c.Verdict
	case e.isOffline():
		return wire.Warn
	}
	return wire.Bad
}

// sessionsOnOneLine returns the number of online sessions, or 0 if they are not all on one line.
func (e *inboundExplainer) sessionsOnOneLine() int {
	online := slices.DeleteFunc(slices.Clone(e.presence.Sessions), func(s directory.Session) bool { return !s.IsOnline() })
	if len(online) > 1 && slices.ContainsFunc(online[1:], func(s directory.Session) bool { return !e.presence.OnOneLine(s, online[0]) }) {
		return 0
	}
	return len(online)
}

// describeSessions returns the remark on an online customer with several sessions on one line, or "".
func (e *inboundExplainer) describeSessions() string {
	if n := e.sessionsOnOneLine(); n > 1 {
		return fmt.Sprintf(", with %d accounting sessions on one line", n)
	}
	return ""
}

// maxSuggestedNames limits the unmatched user names in the presence check.
const maxSuggestedNames = 3

// noLoginAdvice returns the advice for an account without login events. It suggests the unmatched user names that
// have one of the account's fixed addresses, or else lists the latest.
func (e *inboundExplainer) noLoginAdvice() string {
	advice := "no login events have been received for this account; check that RADIUS accounting or the login hook reports this login"
	var names, atOwnAddress []string
	for _, l := range e.unmatched {
		names = append(names, `"`+l.Name+`"`)
		if a, err := netip.ParseAddr(l.Address); err == nil && slices.Contains(e.acct.Addresses, a) {
			atOwnAddress = append(atOwnAddress, `"`+l.Name+`"`)
		}
	}
	switch {
	case len(atOwnAddress) > 0:
		advice += "; these logins at its fixed address matched no account: " + joinNames(atOwnAddress, maxSuggestedNames)
	case len(names) > 0:
		advice += "; these recent logins matched no account: " + joinNames(names, maxSuggestedNames)
	default:
		return advice
	}
	return advice + fmt.Sprintf("; if one is this customer: bsmtpd account set %s --add-radius-name NAME", e.acct.Login)
}
