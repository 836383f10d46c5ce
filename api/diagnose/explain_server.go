package diagnose

import (
	"slices"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
	"bsmtpd/api/queues"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// checkServer checks whether the customer's server refuses all mail, or that of a domain. It uses stored
// replies, so it also works while the customer is offline.
func (e *inboundExplainer) checkServer() finding.Finding {
	if e.problem != nil {
		f := e.checkProblem(&e.problem.Rejection)
		f.FailureID = e.failureID(newFailureKey(0, e.problem.Rejection.Remote, e.problem.Rejection.Fault()))
		return f
	}
	if e.rejectsOneDomain() {
		reply := e.replies.deniedReply
		f := finding.Bad("server/domain", "domain", e.replies.deniedDomain, "age", e.since(e.replies.deniedSince),
			"reply", reply, "remedy", remedy(replyclass.RelayDenied, reply))
		if reply.Permanent() {
			f = f.Case("permanent")
		}
		return f.Quoting(reply.String())
	}
	route := e.replies.refusingRoute
	if route == nil {
		return finding.OK("server/ok")
	}
	f := finding.Warn("server/refusing/route", "age", e.since(route.Downtime.Since), "remote", route.LastRemote,
		"reply", route.LastReason, "remedy", i18n.T("meanwhile", "remedy", i18n.T("remedy")))
	f.FailureID = e.failureID(newFailureKey(route.ID, route.LastRemote, route.Fault()))
	return f.QuotingResult(route.LastReason, queues.FailureToWire(route.LastFault))
}

// checkProblem reports a server that refuses all mail with r.
func (e *inboundExplainer) checkProblem(r *spool.Rejection) finding.Finding {
	class, cause := replyclass.Class(r.Category), r.Fault().Cause
	verb, step := "refused-all", "step-tls"
	if r.Reply.Temporary() {
		verb = "deferred-now"
	}
	if class == replyclass.AuthRequired {
		step = "step-login"
	}
	advice := i18n.T("meanwhile", "remedy", remedy(class, r.Reply))
	switch {
	case cause.NeedsRepair():
		advice = e.repair(cause)
	case e.failedRoute != nil:
		advice.Key += "/moved"
	}
	f := finding.Bad("server/refusing", "age", e.since(e.problem.Since), "remote", r.Remote, "remedy", advice,
		"verb", i18n.T(verb), "reply", r.Reply, "step", i18n.T(step), "error", r.Reply.Text)
	switch isOutdated := e.problem.Since < e.acct.Changed; {
	case isOutdated && r.IsLocal():
		return finding.Warn("server/changed/local", f.Args...)
	case isOutdated:
		return finding.Warn("server/changed", f.Args...)
	case r.IsLocal() && cause.NeedsRepair():
		return f.Case("local/repair", "fault", i18n.T("port25/fault/"+cause.String()))
	case r.IsLocal():
		return f.Case("local").QuotingResult(r.Reply.Text, queues.FailureToWire(r.Fault()))
	}
	if d := e.relayDeniedDomain(); d != "" {
		f = f.Case("domain", "domain", d)
	}
	return f.Quoting(r.Reply.String())
}

// findRefusingRoute returns a route whose server is reachable but accepts nothing, as an outage notice reports it, or nil.
func (e *inboundExplainer) findRefusingRoute() *spool.RouteState {
	if e.queue.Messages <= e.queue.Held {
		return nil
	}
	routes, _ := e.h.Node.Spool().RouteStates(&e.queue) // the queue check reports unreadable records
	for _, route := range routes {
		if route.Downtime.Observed > 0 && !route.Failing && route.RefusesMail() {
			return &route
		}
	}
	return nil
}

// remedy returns the advice for a rejection by the customer's server.
func remedy(class replyclass.Class, r mail.Reply) i18n.Text {
	return i18n.T("remedy/" + replyclass.RefineClass(class, r).String())
}

// rejectsOneDomain reports whether the customer's server accepts mail in general but denies relaying for one of the
// account's domains.
func (e *inboundExplainer) rejectsOneDomain() bool {
	return e.problem == nil && e.failedRoute == nil && e.replies.deniedDomain != "" && e.queue.LastAttempt > e.acct.Changed
}

// maxReplyScan limits the number of queued messages whose stored replies loadReplies examines.
const maxReplyScan = 100

// queuedReplies summarizes the replies of the customer's server for the oldest queued messages.
type queuedReplies struct {
	refused      bool        // the server deferred or rejected at least one recipient
	permanent    bool        // a recipient got a permanent reply but is still queued
	deniedDomain mail.Domain // the first domain for which the server denied relaying
	deniedSince  mail.Time   // arrival time of the oldest message denied for that domain
	deniedReply  mail.Reply

	refusingRoute *spool.RouteState // see findRefusingRoute
}

func (e *inboundExplainer) loadReplies() {
	e.replies.refusingRoute = e.findRefusingRoute()
	var err error // ignored; the message list reports corrupt records
	n := 0
	for m := range e.h.Node.Spool().Messages(spool.AccountQueue(e.acct.Login), 0, &err) {
		for _, to := range m.To {
			if to.LastReply.Code == 0 || to.Fault().IsObjectFault() || to.StoredFault().IsGenerated() || to.Deferral.History.AtFallback {
				continue
			}
			e.replies.refused, e.replies.permanent = true, e.replies.permanent || to.LastReply.Permanent()
			if e.replies.deniedDomain == "" && replyclass.IsRelayDenied(to.LastReply) {
				e.replies.deniedDomain, e.replies.deniedSince, e.replies.deniedReply = to.Address.Domain(), m.Arrived, to.LastReply
			}
		}
		if n++; n == maxReplyScan {
			return
		}
	}
}

// relayDeniedDomain returns the domain that the customer's server does not treat as local, or "" if the server has
// not denied relaying.
func (e *inboundExplainer) relayDeniedDomain() mail.Domain {
	switch {
	case e.rejectsOneDomain():
		return e.replies.deniedDomain
	case e.problem == nil || !replyclass.IsRelayDenied(e.problem.Rejection.Reply):
		return ""
	case e.replies.deniedDomain == "" && len(e.domains) > 0:
		return e.domains[0].Domain
	}
	return e.replies.deniedDomain
}

// maxBounceCount limits how many bounced messages are counted.
const maxBounceCount = 10_000

// checkBounces reports the account's bounced messages that are still in the trash and can be requeued.
func (e *inboundExplainer) checkBounces() (finding.Finding, error) {
	var err error
	n, last, causes := 0, spool.TrashEntry{}, map[string]int{}
	notices, lastNotice := 0, spool.TrashEntry{}
	for r := range e.h.Node.Spool().QueueTrash(spool.AccountQueue(e.acct.Login), 0, &err) {
		if len(r.Bounced) == 0 || queues.IsFromFormerAccount(e.acct, &r) {
			continue
		}
		cause := bounceCause(&r)
		if r.Message.From.IsNull() { // no bounce is sent for these, so their loss would go unnoticed
			if cause != bouncedByServer {
				continue
			}
			if notices++; r.At >= lastNotice.At {
				lastNotice = r
			}
			continue
		}
		causes[cause]++
		if n++; r.At >= last.At {
			last = r
		}
		if n == maxBounceCount {
			break
		}
	}
	switch {
	case endpoint.IsFatal(err):
		return finding.Finding{}, err
	case n == 0 && notices > 0:
		return finding.Warn("returned/notices", "count", notices, "period", e.settings.TrashRetention,
			"age", e.since(lastNotice.At), "reason", lastNotice.DisplayReason()), nil
	case n == 0:
		return finding.OK("returned/none"), nil
	}
	f := finding.Warn("returned/some", "count", n, "total", messages(n, n == maxBounceCount), "period", e.settings.TrashRetention,
		"age", e.since(last.At), "reason", last.DisplayReason(), "until", formatUTC(last.Until), "left", -e.since(last.Until))
	if len(causes) == 1 {
		f = f.Case(bounceCause(&last))
	}
	return f, nil
}

const bouncedByServer = "rejected"

// bounceCause returns the case of the finding returned/some that describes a bounced message.
func bounceCause(r *spool.TrashEntry) string {
	switch {
	case r.By == spool.ByOperator:
		return "operator"
	case slices.ContainsFunc(r.Message.To, func(to spool.Recipient) bool { return to.LastReply.Permanent() }):
		return bouncedByServer
	}
	return "expired"
}
