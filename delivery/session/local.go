package session

import (
	"cmp"
	"fmt"
	"slices"

	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
	"bsmtpd/mail/domaincheck"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// A local connection decides the results of its jobs without a server. It stores mail in mailboxes, or stands for a route
// that cannot be used.

// localReply is a reply that applies to all mail for a destination.
type localReply struct {
	*smtpclient.ConnectError
	verdict domaincheck.Verdict // of the other nodes
}

// giveUp tells the plan why no server is usable.
func (a *attempt) giveUp() {
	connErr, n := a.dialError, &a.progress
	isFinal := connErr.AppliesToAll && !n.wasConnected && !a.path.mayQueueLocally()
	if connErr.Loop && a.mayBeHostedAgain() {
		isFinal = false
	}
	var verdict domaincheck.Verdict
	if isFinal {
		verdict = a.confirmDenial(connErr)
		isFinal = verdict.IsDisputed() || verdict.IsUnanswered() || !a.needsSecondLookup(connErr)
	}
	isIncomplete := !isFinal || len(verdict.Silent) > 0
	if a.isHalted() && isIncomplete { // halting the session canceled the attempt
		a.step(plan.Halt{})
		return
	}
	a.Metrics.refused.Inc()
	a.recordDestError(connErr)
	n.remote, n.banner = connErr.Remote, connErr.Banner
	n.setError(connErr.Error(), connErr.Fault())
	n.connectError, n.loops = n.reason, connErr.Loop
	n.failed = n.failed || !isFinal
	n.wasFound = n.wasFound || verdict.IsDisputed()
	n.wasUnanswered = n.wasUnanswered || verdict.IsUnanswered()
	if n.reach.Status == ReachNotTried {
		n.reach = a.reachOfError(connErr)
	}
	if isFinal {
		a.localReply = &localReply{connErr, verdict}
	}
	event := plan.Unusable{Stated: connErr.AsReply(), Remote: connErr.Remote, Fault: connErr.Fault(),
		MayBeOtherHost: connErr.MaybeOtherHost, IsLocal: connErr.AppliesToAll, RepliesToAll: isFinal}
	if connErr.Host != "" {
		event.Reply = connErr.Reply
	}
	a.step(event)
}

func (a *attempt) openLocal(l *link, hasFailed bool) {
	e, reply, n := &a.env, a.localReply, a.progress
	refused := map[spool.QueueName]int64{}
	decide := func(j *job) {
		switch {
		case reply != nil:
			e.replyLocally(j, reply)
		case hasFailed:
			e.deferUnsent(j, &n)
		case !e.storeLocally(j, refused): // the next session has the new routes
			e.control.halt()
			e.post(func(a *attempt) { a.plan.Abandon(j.msg.ID) })
		}
	}
	if !hasFailed {
		a.startTimeLimit()
	}
	a.step(plan.Connected{Conn: l.id, Server: plan.Server{IsLast: true, IsLocal: true, SkipsData: hasFailed}})
	a.spawn(func() {
		defer e.post(func(a *attempt) { a.closeLink(l, plan.Closed{}) })
		defer e.recoverPanic()
		for j := e.awaitJob(l); j != nil; j = e.awaitJob(l) {
			if e.begin(j) {
				decide(j)
				e.watchdog.recordProgress()
				e.post(func(a *attempt) { a.drop(j) })
			}
		}
	})
}

// awaitJob returns the next job of a local connection, or nil once that is closed.
func (e *env) awaitJob(l *link) *job {
	for {
		l.mu.Lock()
		j, isClosed := l.take(), l.closing != nil
		l.mu.Unlock()
		if j != nil || isClosed {
			return j
		}
		select {
		case <-l.ready:
		case <-e.control.ctx.Done():
			return nil
		}
	}
}

// decide passes results that no server has given to the plan.
func (e *env) decide(j *job, results []spool.RecipientResult) {
	e.postEvent(plan.Decided{Job: j.planned, Results: results})
}

// decideAll gives each recipient of j the same reply.
func (e *env) decideAll(j *job, reply mail.Reply) { e.decide(j, resultsFor(j.to, fault.None, reply)) }

// storedReply is the result of mail that needs no server.
func storedReply(text string) mail.Reply {
	return mail.Reply{Code: 250, Status: mail.Status{2, 0, 0}, Text: text}
}

// systemDeferral is the result of a fault of this node or its storage.
func systemDeferral(text string) mail.Reply {
	return mail.Reply{Code: 451, Status: mail.Status{4, 3, 0}, Text: text}
}

func resultsFor(to []spool.Recipient, cause fault.Cause, reply mail.Reply) []spool.RecipientResult {
	reply.Text = smtpclient.Printable(reply.Text, spool.MaxReplyTextBytes)
	results := make([]spool.RecipientResult, len(to))
	for i := range to {
		results[i] = spool.RecipientResult{Address: to[i].Address, Status: plan.StatusOf(reply), Reply: reply, Fault: cause}
	}
	return results
}

// deferUnsent defers a job after the failure of its next hop, so that the other next hops of its queue do not wait. Mail
// that a reachable server has never been offered counts as untried on its last day, so that it goes first and does not
// expire. Mail for a customer's domain may be queued locally instead.
func (e *env) deferUnsent(j *job, n *progress) {
	// Why a connection was lost or the destination is skipped may be the reply to another customer's message.
	text := cmp.Or(n.connectError, "the connection was lost before this message was sent")
	if e.req.SkipReason != "" && e.path.hop.IsDirect() {
		text = "delivery to this destination is paused because it has failed for other mail"
	}
	reply := mail.Reply{Code: 451, Status: mail.Status{4, 4, 1}, Text: text}
	event := plan.Decided{Job: j.planned}
	silentSince := e.silentSince(j, n)
	if silentSince != 0 {
		event.RetryBy = e.detourEnd(&j.msg, silentSince)
	}
	leadsBack := n.loops && e.path.mayQueueLocally() && !n.wasConnected
	hasWaited := silentSince != 0 && e.now() >= event.RetryBy
	if leadsBack || hasWaited {
		e.queueLocally(j, reply, n.loops)
		return
	}
	if silentSince != 0 {
		reply.Text += detourNote
	}
	isReachable := n.connectError == "" || n.sent > 0
	event.Results = resultsFor(j.to, fault.None, reply)
	for i := range event.Results {
		r, prev := &event.Results[i], &j.to[i]
		wasOffered := prev.Deferral.Scope != spool.ScopeNone || prev.Deferral.Interruptions > 0
		if isReachable && wasOffered { // its own reason is more useful
			r.Reply, r.Deferral = prev.LastReply, prev.Deferral
			r.Fault = cmp.Or(prev.LastFault, fault.Other)
		} else {
			r.Deferral.Skipped = isReachable && j.msg.ExpiresSoon(e.now())
		}
		r.Deferral.SilentSince = silentSince
	}
	e.postEvent(event)
}

// replyLocally gives j the local reply, or a deferral if only this node's resolver supports it.
func (e *env) replyLocally(j *job, r *localReply) {
	isFirst := func(to spool.Recipient) bool { return !plan.AwaitsOtherNode(to) }
	switch {
	case e.isInDoubt(r.verdict, &j.msg):
		e.deferDenied(j, r.verdict)
	case e.needsSecondNode(r.ConnectError) && slices.ContainsFunc(j.to, isFirst):
		e.deferBriefly(j, secondNodeStatus, fmt.Sprintf("another node must confirm the result of node %s: %s", e.Node, r.Reply.Text))
	default:
		e.decideAll(j, r.Reply)
	}
}
