package plan

import (
	"bsmtpd/mail"
	"bsmtpd/mail/rejection"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

const (
	// lastingAttempts is the number of attempts after which an unchanged deferral gets no fast retries.
	lastingAttempts = 2
	// maxResends is how often a job is sent again at once. That lets it pass ten connections that have all reached a limit.
	maxResends = 12
)

// scopes holds what helps to guess whether a new connection or a fast retry would overcome a refusal. The rounds and the
// budget limit the cost of a wrong guess.
type scopes struct {
	onNewConn memo[replyKind, bool]  // refusals that the first message of a connection has had too
	ordinary  memo[refusalKey, bool] // refusals on connections that the server has admitted
}

// replyKind is a reply without its text, which varies with the message.
type replyKind struct {
	stage  replyclass.Stage
	code   int
	status mail.Status
}

// refusalKey is equal for refusals that have the same cause, as far as a client can tell.
type refusalKey struct {
	reply mail.Reply
	about mail.Address // the sender at MAIL, or the recipient at RCPT, because the text is often generic
}

func (o *outcome) kind() replyKind { return replyKind{o.Stage, o.Code, o.Status} }

func (o *outcome) key() refusalKey {
	switch o.Stage {
	case replyclass.Mail:
		return refusalKey{o.Reply.Reply, o.job.Msg.From}
	case replyclass.Rcpt:
		return refusalKey{o.Reply.Reply, o.To}
	}
	return refusalKey{reply: o.Reply.Reply}
}

// testsConn reports whether a transaction on an untested connection has a refusal that no working one has had.
func (a *Attempt) testsConn(t *transaction) bool {
	s := &a.scopes
	if t.conn.isUntested() {
		return t.has(func(o *outcome) bool { return !s.ordinary[o.key()] })
	}
	for _, o := range t.outcomes {
		if !o.isSent() {
			s.ordinary.put(o.key(), true)
		}
	}
	return false
}

// mayBeConnFault reports whether another connection might deliver what this one has not.
func (a *Attempt) mayBeConnFault(t *transaction, isTest bool) bool {
	j, c := t.job, t.conn
	switch {
	case t.has((*outcome).isSent):
		return false
	case c.policy.Trust == BouncesByRule && c.policy.CanReconnect && t.has(isTooLarge):
		// Only a second try on a new connection confirms that. The limit may be one for all data on a connection.
		return !a.stillCounts(*t.furthest().earlier) || !isOnNewConn(t)
	case j.isTestOf(c): // a reply that names another reason is believed, up to maxFailedTests
		return isTest && !t.has(func(o *outcome) bool {
			return o.HasRule || o.Topic == replyclass.FullMailbox || o.Topic == replyclass.Greylisting || o.Topic == replyclass.OneMessage
		})
	case c.answered == 0: // it is never to blame for its first message, so each connection makes progress
		for _, o := range t.outcomes {
			a.scopes.onNewConn.put(o.kind(), o.Temporary() || o.Topic.IsVolume())
		}
		return false
	}
	return t.has(func(o *outcome) bool { return a.mayBeConnLimit(o, c) })
}

func isTooLarge(o *outcome) bool {
	return o.isRejected() && rejection.ReasonFor(o.Classified, o.job.Msg.Size, false) == rejection.Size
}

// isOnNewConn reports whether a job is the first on its connection. A further connection counts only if the server has
// rejected the job on another that works.
func isOnNewConn(t *transaction) bool {
	wasTooLarge := t.job.isResent && t.furthest().earlier.Deferral.Rejection.Reason == rejection.Size
	counts := wasTooLarge || !t.conn.isUntested()
	return t.conn.answered == 0 && counts
}

// mayBeConnLimit reports whether a recipient may have been refused because of the earlier mail on c.
func (a *Attempt) mayBeConnLimit(o *outcome, c *conn) bool {
	hasDelivered, isUsual := c.delivered > 0, a.scopes.onNewConn[o.kind()]
	concernsTransaction := o.Stage == replyclass.Mail || o.Stage == replyclass.Data
	switch {
	case o.HasRule:
		return false
	case !a.Policy.CanReconnect: // a wrong guess would leave all other mail waiting
		return o.Topic == replyclass.ConnectionLimit && hasDelivered && o.Stage != replyclass.Rcpt
	case o.Topic == replyclass.ConnectionLimit:
		return hasDelivered || !isUsual // refused mail may count toward the limit
	case o.Topic == replyclass.FullMailbox, isUsual:
		return false
	case !hasDelivered: // the data of refused mail may count toward a limit on bytes
		isUnexplained := o.Temporary() && o.Topic == replyclass.Unexplained
		return c.refusedData && o.Stage == replyclass.EndOfData && isUnexplained
	case a.Policy.IsShared:
		return o.Temporary() && concernsTransaction && o.Topic != replyclass.OneMessage && o.Topic != replyclass.Greylisting
	case o.Stage != replyclass.Rcpt && o.Permanent() && o.Mentions(replyclass.Limit): // even a size may be that of all messages
		return true
	case o.Topic == replyclass.Unexplained:
		return o.Temporary() || concernsTransaction
	}
	usesRation := o.Stage == replyclass.Rcpt && o.Permanent()
	return o.Topic == replyclass.RateLimit && !usesRation
}

// mayResend reports whether the bounds allow sending a refused job again at once. Other mail does not wait for a large
// message that was only deferred, or for one from a connection that has delivered nothing.
func (a *Attempt) mayResend(t *transaction) bool {
	j, c, o := t.job, t.conn, t.furthest()
	switch {
	case j.resends == maxResends:
		return false
	case o.Stage == replyclass.EndOfData && a.Policy.SparesLine:
		isPromising := !j.IsLarge() && c.delivered > 0
		isWorthIt := o.isRejected() || isPromising || j.isTestOf(c) || !a.Policy.SchedulesRoute
		return isWorthIt && a.mayTransferAgain(j, o.earlier)
	case o.Stage == replyclass.Rcpt && o.isRejected() && a.Policy.HasUsers:
		return !isRejectedAddress(&o.earlier.Deferral) && a.hasExtra(0)
	}
	return true
}

// describe gives each refusal its history and scope. A rejection for volume is scheduled like a deferral.
func (a *Attempt) describe(t *transaction) {
	for _, o := range t.outcomes {
		if o.isSent() || !a.Policy.SparesLine {
			continue
		}
		d := &o.result.Deferral
		t.conn.refusedData = t.conn.refusedData || o.Stage == replyclass.EndOfData
		a.updateHistory(o, t.conn)
		if o.isRejected() && o.Topic.IsVolume() {
			o.result.Status = spool.Deferred
		} else if !o.Temporary() {
			continue
		}
		concernsMessage := o.Topic == replyclass.OneMessage || o.Topic == replyclass.Greylisting || o.Topic == replyclass.SenderRateLimit
		isExcused := concernsMessage && a.budget.run.all < maxExcused
		isLateRejection := o.Permanent() && o.Stage == replyclass.EndOfData // it never delays other mail
		if !isExcused && !isLateRejection {
			t.isDeferral = true
		}
		d.Scope = spool.ScopeMessage
		takesMinutes := o.Topic == replyclass.FullMailbox || o.Topic == replyclass.Greylisting || o.IsRelayDenied()
		if !takesMinutes && !a.isLasting(o) {
			d.Scope = spool.ScopeRoute
			a.wantsRetry = true
		}
	}
}

// updateHistory records what a failure on c has cost.
func (a *Attempt) updateHistory(o *outcome, c *conn) {
	if !a.Policy.SparesLine {
		return
	}
	h := o.earlier.Deferral.History
	if c.IsFallback {
		a.awaitMainRoute()
	} else if h.AtFallback {
		h = spool.RetryHistory{}
	}
	h = a.countTransfers(h, o.job.transfers)
	h.Stage, h.IsRejected, h.AtFallback = uint8(o.Stage), o.Permanent(), c.IsFallback
	o.result.Deferral.History = h
}

// isLasting reports whether a recipient has had the same failure so often that fast retries would be wasted. Once is
// enough for the transfer of a large message, if the server has accepted other mail since.
func (a *Attempt) isLasting(o *outcome) bool {
	prev := o.earlier
	if !WasTried(*prev) || !o.isRepeat() || a.budget.isRecovering {
		return false
	}
	if isCostly(o.job.Msg, &o.result.Deferral) && o.Code != 0 && prev.Deferral.At <= a.State.LastSuccess {
		return true
	}
	isRegular := a.rounds.startsRound && !a.Cause.Properties().Request
	return isRegular && o.job.Msg.Attempts >= lastingAttempts
}
