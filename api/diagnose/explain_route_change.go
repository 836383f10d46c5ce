package diagnose

import (
	"encoding/json"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
)

// routeChange is a route change since which no mail has been delivered. Reporting it keeps an operator from
// searching for the cause on the customer's side.
type routeChange struct {
	at            mail.Time // time of the latest change
	by            string
	oldRoute      nexthop.Route // the route before the changes
	lastSuccess   mail.Time     // last delivery over oldRoute; 0 if unknown
	revertCommand string        // command line that restores oldRoute
}

// maxRouteAuditRecords limits how much of an account's audit log findRouteChange reads.
const maxRouteAuditRecords = 200

// findRouteChange searches the audit log for route changes since the last successful delivery, and sets
// e.failedRoute or e.untriedRoute. It skips intermediate routes, so oldRoute is the route that last worked.
func (e *inboundExplainer) findRouteChange() error {
	if e.routeAddress != "" {
		return nil
	}
	hasDomainRoute := e.routeDomain != nil && e.routeDomain.Route != (nexthop.Route{})
	page, err := e.h.Node.Directory().AccountAuditPage(e.acct, 0, maxRouteAuditRecords)
	if endpoint.IsFatal(err) {
		return err
	}
	current := e.route.WithoutPassword() // as in the audit log
	for _, r := range page.Records {
		if r.At < e.queue.LastSuccess || r.Before == "" || r.After == "" {
			continue
		}
		var before, after nexthop.Route
		var revert string
		switch {
		case r.Object == "account/"+string(e.acct.Login) && !hasDomainRoute:
			var a, b directory.Account
			if json.Unmarshal([]byte(r.Before), &a) != nil || json.Unmarshal([]byte(r.After), &b) != nil {
				continue
			}
			before, after, revert = directory.RouteOf(&a, nil), directory.RouteOf(&b, nil), e.accountRevertCommand(&a)
		case hasDomainRoute && r.Object == "domain/"+string(e.routeDomain.Name):
			var a, b directory.Domain
			if json.Unmarshal([]byte(r.Before), &a) != nil || json.Unmarshal([]byte(r.After), &b) != nil {
				continue
			}
			before, after = directory.RouteOf(e.acct, &a).WithoutPassword(), directory.RouteOf(e.acct, &b).WithoutPassword()
			revert = fmt.Sprintf("bsmtpd domain route %s %s", e.routeDomain.Name, revertArgs(a.Route))
			if e.routeDomain.Route.HadHost(a.Route.Host) { // the route has followed the fixed address
				revert = fmt.Sprintf("bsmtpd account set %s --remove-address %s --add-address %s", e.acct.Login, b.Route.Host, a.Route.Host)
			}
		}
		if before == after || before == (nexthop.Route{}) || after != current {
			continue
		}
		if e.failedRoute == nil {
			e.failedRoute = &routeChange{at: r.At, by: r.By}
		}
		current = before
		e.failedRoute.oldRoute, e.failedRoute.lastSuccess, e.failedRoute.revertCommand = before, e.queue.LastSuccess, revert
	}
	switch {
	case e.failedRoute == nil:
	case e.failedRoute.oldRoute == e.route.WithoutPassword(): // the change was reverted
		e.failedRoute = nil
	case !e.isRouteFailing(): // no evidence that the new route is wrong
		e.failedRoute, e.untriedRoute = nil, e.failedRoute
	}
	return nil
}

// changeArgs returns the arguments that describe a route change, after the given ones.
func (e *inboundExplainer) changeArgs(c *routeChange, args ...any) []any {
	return append(args, "at", formatUTC(c.at), "age", e.since(c.at), "by", c.by, "old", c.oldRoute, "former", displayRoute(c.oldRoute))
}

// accountRevertCommand returns the command line that restores the effective route of old. If mail went to the
// account's former fixed address, the command restores that address instead of setting a route to it.
func (e *inboundExplainer) accountRevertCommand(old *directory.Account) string {
	current := *e.acct
	current.Route = old.Route
	if directory.RouteOf(&current, nil) == directory.RouteOf(old, nil) && !e.acct.Route.HadHost(old.Route.Host) {
		return fmt.Sprintf("bsmtpd account route %s %s", e.acct.Login, revertArgs(old.Route))
	}
	text := "bsmtpd account set " + string(e.acct.Login)
	for _, a := range old.Addresses {
		text += " --address " + a.String()
	}
	if old.Route != e.acct.Route.WithoutPassword() {
		text += " --route " + revertArgs(old.Route)
	}
	return text
}

// revertArgs formats a route from the audit log, which has no passwords, as command-line arguments.
func revertArgs(r nexthop.Route) string {
	if r.User != "" {
		return routeArg(r) + " --route-password-file FILE"
	}
	return routeArg(r)
}

// routeArg formats a route as a command-line argument.
func routeArg(r nexthop.Route) string {
	if r == (nexthop.Route{}) {
		return `""`
	}
	return r.String()
}

// isRouteFailing reports whether there is evidence that the new route does not work: the server refuses all mail,
// the probe failed, or attempts have failed since the change.
func (e *inboundExplainer) isRouteFailing() bool {
	switch p := e.probe; {
	case e.problem != nil && e.problem.Since >= e.failedRoute.at:
		return true
	case p != nil:
		return p.Err != nil
	}
	return e.queue.LastAttempt > e.failedRoute.at && e.queue.Failing
}

// checkFailedRoute reports e.failedRoute. If the customer is offline it is only a warning, because the new route
// may still be correct.
func (e *inboundExplainer) checkFailedRoute() finding.Finding {
	change := e.failedRoute
	success := i18n.If(change.lastSuccess != 0, formatUTC(change.lastSuccess))
	f := finding.New(e.badUnlessOffline(), "route/changed", e.changeArgs(change, "success", success, "revert", change.revertCommand)...)
	if d := e.relayDeniedDomain(); d != "" {
		reply := e.problem.Rejection.Reply.String()
		return f.Case("relay-denied", "domain", d, "reply", reply).Quoting(reply)
	}
	if cause, _ := e.connectionFault(); cause != fault.None {
		return f.Case("unusable")
	}
	return f
}

// badUnlessOffline returns the verdict for a failure that being offline would explain.
func (e *inboundExplainer) badUnlessOffline() wire.Verdict {
	if e.isOffline() {
		return wire.Warn
	}
	return wire.Bad
}

func formatUTC(t mail.Time) string { return t.Std().UTC().Format("2006-01-02 15:04 UTC") }

// isOffline reports whether the customer is known to be offline, which is normal for dial-up customers. It is
// false while an address route is described, whose server is usually elsewhere, or a route that has worked without
// the customer's line.
func (e *inboundExplainer) isOffline() bool {
	if e.routeState.WorksOffline {
		return false
	}
	return (e.routeAddress == "" || e.route.Session) && e.presenceErr == nil && e.presence.LastEvent != 0 && !e.presence.Online
}
