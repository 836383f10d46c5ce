package diagnose

import (
	"cmp"
	"fmt"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// remedies maps the reason why a server refuses mail to the advice for fixing it.
var remedies = map[replyclass.Class]string{
	replyclass.AuthRequired: "the customer's server must accept mail for its own domains without authentication (Exchange: \"Anonymous users\" on the receive connector)",
	replyclass.TLSRequired:  "the customer's server requires TLS, but its STARTTLS is missing or broken; the customer must fix TLS or stop requiring it",
	replyclass.HeloName:     "the customer's server rejects this server's HELO name; ask the customer to exempt it from HELO checks, or correct node.hostname",
	replyclass.SourceIP:     "the customer must allowlist our source IPs (bsmtpd delivery sources)",
	replyclass.RelayDenied: "the server does not treat the domain as local; " +
		"correct the route if it points to the wrong server (bsmtpd account route LOGIN HOST), or ask the customer to add the domain",
	replyclass.Recipient:  "the server reports every queued recipient as unknown; either the customer must create the users, or the route points to the wrong server",
	replyclass.SenderAuth: "the customer must exempt this server from SPF and DMARC checks, because it relays mail from other senders",
	replyclass.System:     "the customer must fix the problem reported in the server's reply",
	replyclass.AllMail:    "check that the route points to the right server; if it does, the customer must find out why the server refuses the mail",
}

// checkServer checks whether the customer's server refuses all mail, or that of a domain. It uses stored
// replies, so it also works while the customer is offline.
func (e *inboundExplainer) checkServer() wire.Check {
	problem := e.problem
	if problem == nil && e.rejectsOneDomain() {
		advice := e.remedy(replyclass.RelayDenied, e.replies.deniedReply) + "; the mail stays queued in the meantime"
		if e.replies.deniedReply.Permanent() {
			advice += ", but can bounce after five days"
		}
		return endpoint.NewCheck("server", wire.Bad, advice, "the customer's server does not accept mail for %s (queued for %s): %s",
			e.replies.deniedDomain, e.formatElapsed(e.replies.deniedSince), e.replies.deniedReply)
	}
	if route := e.replies.refusingRoute; problem == nil && route != nil {
		return endpoint.NewCheck("server", wire.Warn, remedies[replyclass.AllMail]+"; the mail stays queued in the meantime",
			"for the last %s, server %s has accepted no mail: %s", e.formatElapsed(route.Downtime.Since), route.LastRemote, route.LastReason)
	}
	if problem == nil {
		return endpoint.NewCheck("server", wire.OK, "", "no sign that the customer's server is refusing all mail")
	}
	advice := e.remedy(replyclass.Class(problem.Rejection.Category), problem.Rejection.Reply) + "; the mail stays queued in the meantime"
	if cause := problem.Rejection.Fault().Cause; cause.NeedsRepair() {
		advice = e.causeRemedy(cause)
	}
	verb := "refused"
	if problem.Rejection.Reply.Temporary() {
		verb = "deferred"
	}
	earlier := fmt.Sprintf("the customer's server %s all mail before the account was last changed: %s", verb, problem.Rejection.Reply)
	finding := fmt.Sprintf("for the last %s, server %s has %s all mail: %s",
		e.formatElapsed(problem.Since), problem.Rejection.Remote, verb, problem.Rejection.Reply)
	if r := problem.Rejection; r.IsLocal() {
		step := "TLS connection"
		if replyclass.Class(r.Category) == replyclass.AuthRequired {
			step = "login"
		}
		earlier = fmt.Sprintf("no %s was possible before the account was last changed: %s", step, r.Reply.Text)
		finding = fmt.Sprintf("for the last %s, no %s to server %s has been possible: %s",
			e.formatElapsed(problem.Since), step, r.Remote, r.Reply.Text)
	}
	if problem.Since < e.acct.Changed {
		return endpoint.NewCheck("server", wire.Warn, "retry to see whether the change helped: bsmtpd queue retry --account "+string(e.acct.Login), "%s", earlier)
	}
	if d := e.relayDeniedDomain(); d != "" {
		finding += fmt.Sprintf("; it does not accept mail for %s", d)
	}
	return endpoint.NewCheck("server", wire.Bad, advice, "%s", finding)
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
func (e *inboundExplainer) remedy(class replyclass.Class, r mail.Reply) string {
	advice := cmp.Or(remedies[replyclass.RefineClass(class, r)], remedies[replyclass.AllMail])
	return strings.ReplaceAll(advice, "LOGIN", string(e.acct.Login))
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
	case e.replies.deniedDomain == "" && len(e.out.Domains) > 0:
		return e.out.Domains[0].Domain
	}
	return e.replies.deniedDomain
}

// maxBounceCount limits how many bounced messages are counted.
const maxBounceCount = 10_000

// checkBounces reports the account's bounced messages that are still in the trash and can be requeued.
func (e *inboundExplainer) checkBounces() (wire.Check, error) {
	var err error
	n, last := 0, spool.TrashEntry{}
	notices, lastNotice := 0, spool.TrashEntry{}
	for r := range e.h.Node.Spool().QueueTrash(spool.AccountQueue(e.acct.Login), 0, &err) {
		if len(r.Bounced) == 0 || queues.IsFromFormerAccount(e.acct, &r) {
			continue
		}
		if r.Message.From.IsNull() { // no bounce is sent for these, so their loss would go unnoticed
			if notices++; r.At >= lastNotice.At {
				lastNotice = r
			}
			continue
		}
		if n++; r.At >= last.At {
			last = r
		}
		if n == maxBounceCount {
			break
		}
	}
	switch {
	case err != nil && mail.KindOf(err) != mail.Broken:
		return wire.Check{}, err
	case n == 0 && notices > 0:
		return endpoint.NewCheck("returned", wire.Warn, "these may include quarantine digests; ask the customer to allow this server's notifications in their spam filter",
			"the customer's server rejected %s with a null sender in the last %s, most recently %s: %s", endpoint.Plural(notices, "message"), formatAge(e.settings.TrashRetention), e.formatAgo(lastNotice.At), lastNotice.DisplayReason()), nil
	case n == 0:
		return endpoint.NewCheck("returned", wire.OK, "", "no mail for the customer's server has bounced recently"), nil
	}
	e.bounced, e.requeueDeadline = n, last.Until
	count := endpoint.Plural(n, "message")
	if n == maxBounceCount {
		count = fmt.Sprintf("at least %d messages", n)
	}
	return endpoint.NewCheck("returned", wire.Warn, fmt.Sprintf("if this was unintended, fix the route or the server, then requeue the mail before %s: "+
		"bsmtpd queue requeue --account %s --state bounced", last.Until.Std().UTC().Format("2006-01-02 15:04 UTC"), e.acct.Login),
		"%s bounced in the last %s, most recently %s: %s", count, formatAge(e.settings.TrashRetention), e.formatAgo(last.At), last.DisplayReason()), nil
}

// serverPhrase returns the phrase for the result of checkServer.
func (t *translator) serverPhrase(c *wire.Check) phrase {
	if t.rejectsOneDomain() && c.Verdict == wire.Bad {
		return phrase{key: "server-relay-denied", age: t.elapsed(t.replies.deniedSince), quote: t.replies.deniedReply.String(), adviceKey: "server-relay", domain: string(t.replies.deniedDomain)}
	}
	if route := t.replies.refusingRoute; t.problem == nil && route != nil {
		return phrase{key: "server-bad", age: t.elapsed(route.Downtime.Since), quote: route.LastReason, adviceKey: "server-everybody"}
	}
	if t.problem != nil && c.Verdict == wire.Bad {
		p := phrase{age: t.elapsed(t.problem.Since), quote: t.problem.Rejection.Reply.String(), adviceKey: "server-" + rejectionKey(t.problem.Rejection)}
		if p.domain = string(t.relayDeniedDomain()); p.domain != "" {
			p.key = "server-relay-denied"
		}
		if cause := t.problem.Rejection.Fault().Cause; cause.NeedsRepair() {
			p.adviceKey = "port25-" + cause.String()
			if t.problem.Rejection.IsLocal() {
				p.key, p.quote = p.adviceKey, ""
			}
		} else if t.failedRoute != nil {
			p.adviceKey = "port25-moved"
		}
		return p
	}
	return phrase{}
}
