package diagnose

import (
	"encoding/json"
	"fmt"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// routeChange is a change of the route after which no mail was taken. Who looks for the cause at the customer's looks at the
// wrong place then.
type routeChange struct {
	at            mail.Time // the last change
	by            string
	oldRoute      directory.Route // where mail went before
	lastSuccess   mail.Time       // when some was last taken there; 0: it is not known
	revertCommand string          // the command
}

// maxRouteAuditRecords bounds how much of an account's trail is read for that.
const maxRouteAuditRecords = 200

// findRouteChange reads the audit for it. All routes that were tried since mail was last taken are passed over: what counts is
// where it was taken.
func (e *inboundExplainer) findRouteChange(domains []directory.Domain) error {
	hasDomainRoute := len(domains) > 0 && domains[0].Route != (directory.Route{})
	page, err := e.h.Node.Directory().AccountAuditPage(e.acct, 0, maxRouteAuditRecords)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return err
	}
	current := e.route
	for _, r := range page.Records {
		if r.At < e.queue.LastSuccess || r.Before == "" || r.After == "" {
			continue
		}
		var before, after directory.Route
		var revert string
		switch {
		case r.Object == "account/"+string(e.acct.Login) && !hasDomainRoute:
			var a, b directory.Account
			if json.Unmarshal([]byte(r.Before), &a) != nil || json.Unmarshal([]byte(r.After), &b) != nil {
				continue
			}
			before, after, revert = directory.RouteOf(&a, nil), directory.RouteOf(&b, nil), e.accountRevertCommand(&a)
		case hasDomainRoute && r.Object == "domain/"+string(domains[0].Name):
			var a, b directory.Domain
			if json.Unmarshal([]byte(r.Before), &a) != nil || json.Unmarshal([]byte(r.After), &b) != nil {
				continue
			}
			before, after, revert = directory.RouteOf(e.acct, &a), directory.RouteOf(e.acct, &b), fmt.Sprintf("bsmtpd domain route %s %s", domains[0].Name, routeArg(a.Route))
		}
		if before == after || before == (directory.Route{}) || after != current {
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
	case e.failedRoute.oldRoute == e.route: // it is back
		e.failedRoute = nil
	case !e.isRouteFailing(): // nobody knows that it is wrong
		e.failedRoute, e.untriedRoute = nil, e.failedRoute
	}
	return nil
}

// checkUntriedRoute is the finding about a new route over which no mail has gone yet: that something answers there does not say
// that it takes this customer's mail.
func (e *inboundExplainer) checkUntriedRoute() wire.Check {
	return endpoint.NewCheck("route", wire.Warn, fmt.Sprintf("test whether the new server accepts the customer's mail: bsmtpd account route %s %s --dry-run", e.acct.Login, routeArg(e.acct.Route)),
		"at %s, %s changed the route from %s to %s; no mail has been sent over the new route yet", formatUTC(e.untriedRoute.at), e.untriedRoute.by, e.untriedRoute.oldRoute, e.route)
}

// accountRevertCommand is the command that has mail go where it went with the account as it was. Where it went to his address
// there is no route to give: one that names the address would stay when he gets another.
func (e *inboundExplainer) accountRevertCommand(old *directory.Account) string {
	current := *e.acct
	if current.Route = old.Route; directory.RouteOf(&current, nil) == directory.RouteOf(old, nil) {
		return fmt.Sprintf("bsmtpd account route %s %s", e.acct.Login, routeArg(old.Route))
	}
	text := "bsmtpd account set " + string(e.acct.Login)
	for _, a := range old.Addresses {
		text += " --address " + a.String()
	}
	if old.Route != e.acct.Route {
		text += " --route " + routeArg(old.Route)
	}
	return text
}

// routeArg is a route as a command takes it.
func routeArg(r directory.Route) string {
	if r == (directory.Route{}) {
		return `""`
	}
	return r.String()
}

// isRouteFailing reports whether the server at the route takes nothing, as far as anybody knows.
func (e *inboundExplainer) isRouteFailing() bool {
	switch p := e.probe; {
	case e.problem != nil && e.problem.Since >= e.failedRoute.at:
		return true
	case p != nil:
		return p.Err != nil || !strings.HasPrefix(p.banner, "2")
	}
	return e.queue.LastAttempt > e.failedRoute.at && e.queue.Failures > 0
}

// checkFailedRoute is the finding about it. Of a customer who is offline nobody knows whether his server is there.
func (e *inboundExplainer) checkFailedRoute() wire.Check {
	change, v := e.failedRoute, wire.Bad
	if e.isOffline() {
		v = wire.Warn
	}
	text := fmt.Sprintf("at %s, %s changed the route from %s to %s; no mail has been delivered since", formatUTC(change.at), change.by, change.oldRoute, e.route)
	if d := e.relayDeniedDomain(); d != "" {
		text += fmt.Sprintf("; the new server does not accept mail for %s: %s", d, e.problem.Rejection.Reply)
	}
	if change.lastSuccess != 0 {
		text += fmt.Sprintf("; the last successful delivery was to %s at %s", change.oldRoute, formatUTC(change.lastSuccess))
	}
	return endpoint.NewCheck("route", v, "if the change was a mistake, revert it: "+change.revertCommand, "%s", text)
}

func formatUTC(t mail.Time) string { return t.Std().UTC().Format("2006-01-02 15:04 UTC") }

// isOffline reports whether the customer's line is down, which is no fault where people dial up.
func (e *inboundExplainer) isOffline() bool {
	return e.presenceErr == nil && e.presence.LastEvent != 0 && !e.presence.Online
}
