package session

import (
	"slices"
	"sync"
	"sync/atomic"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/replyclass/providers"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

const (
	lastingAttempts     = 2   // after which an unchanged deferral gets no fast retries
	maxOrdinaryRefusals = 100 // see scopeJudge.ordinary
)

// scopeJudge guesses whether a new connection or a fast retry would overcome a failure. The retryRules and the
// errorBudget limit the cost of a wrong guess.
type scopeJudge struct {
	a          *attempt
	wantsRetry atomic.Bool // see spool.Progress.Deferred

	mu        sync.Mutex          // guards what follows
	onNewConn map[replyKind]bool  // refusals that the first message of a connection has had too
	ordinary  map[refusalKey]bool // refusals on connections that the server has admitted
}

// replyKind is a reply without its text, which varies with the message.
type replyKind struct {
	stage  replyclass.Stage
	code   int
	status mail.Status
}

func kindOf(j *job, i int, r mail.Reply) replyKind { return replyKind{j.stage(i), r.Code, r.Status} }

func isSent(r spool.RecipientResult) bool { return r.Status == spool.Sent }

// refusalKey is equal for refusals that have the same cause, as far as a client can tell.
type refusalKey struct {
	stage replyclass.Stage
	reply mail.Reply
	about mail.Address // the sender at MAIL, or the recipient at RCPT, because the text is often generic
}

func keyOf(j *job, i int, r *spool.RecipientResult) refusalKey {
	key := refusalKey{stage: j.stage(i), reply: r.Reply}
	switch key.stage {
	case replyclass.Mail:
		key.about = j.msg.From
	case replyclass.Rcpt:
		key.about = r.Address
	}
	return key
}

// recordOrdinary records the refusals on a connection that the server has admitted.
func (sj *scopeJudge) recordOrdinary(j *job, results []spool.RecipientResult) {
	for i, r := range results {
		if r.Status == spool.Sent {
			continue
		}
		sj.mu.Lock()
		if sj.ordinary == nil || len(sj.ordinary) >= maxOrdinaryRefusals {
			sj.ordinary = map[refusalKey]bool{}
		}
		sj.ordinary[keyOf(j, i, &r)] = true
		sj.mu.Unlock()
	}
}

// isOrdinary reports whether such a connection has had the very same refusals, which then probably do not refuse a
// further one.
func (sj *scopeJudge) isOrdinary(j *job, results []spool.RecipientResult) bool {
	sj.mu.Lock()
	defer sj.mu.Unlock()
	for i := range results {
		if !sj.ordinary[keyOf(j, i, &results[i])] {
			return false
		}
	}
	return true
}

// isConnectionScope reports whether a job may have been refused because of the mail before it on its connection. That
// is never so for the first job, so each connection makes progress.
func (sj *scopeJudge) isConnectionScope(j *job, results []spool.RecipientResult, c *conn) bool {
	if slices.ContainsFunc(results, isSent) {
		return false
	}
	sj.mu.Lock()
	defer sj.mu.Unlock()
	if sj.onNewConn == nil || len(sj.onNewConn) >= maxRemembered {
		sj.onNewConn = map[replyKind]bool{}
	}
	for i, r := range results {
		kind := kindOf(j, i, r.Reply)
		if c.answered.Load() == 0 {
			sj.onNewConn[kind] = r.Reply.Temporary() || replyclass.Classify(kind.stage, r.Reply).Topic.IsVolume()
		} else if sj.mayBeConnectionLimit(kind, r.Reply, c) {
			return true
		}
	}
	return false
}

func (sj *scopeJudge) mayBeConnectionLimit(kind replyKind, r mail.Reply, c *conn) bool {
	cause := replyclass.Classify(kind.stage, r)
	topic := cause.Topic
	hasDelivered := c.delivered.Load() > 0
	isOutbound := sj.a.queue.IsOutbound()
	concernsTransaction := kind.stage == replyclass.Mail || kind.stage == replyclass.Data
	switch {
	case isOutbound && sj.a.deps.ReplyRules.Match(c.Host, r) != providers.Action{}:
		return false
	case topic == replyclass.ConnectionLimit:
		return hasDelivered || !sj.onNewConn[kind] // refused mail may count toward the limit
	case sj.a.plan.isATRN(), topic == replyclass.FullMailbox, sj.onNewConn[kind]:
		return false
	case !hasDelivered: // the data of refused mail may count toward a limit on bytes
		isUnexplained := r.Temporary() && topic == replyclass.Unexplained
		return !isOutbound && c.refusedData.Load() && kind.stage == replyclass.EndOfData && isUnexplained
	case isOutbound:
		return r.Temporary() && concernsTransaction && topic != replyclass.OneMessage && topic != replyclass.Greylisting
	case kind.stage != replyclass.Rcpt && r.Permanent() && cause.Mentions(replyclass.Limit): // even a size may be that of all messages
		return true
	case topic == replyclass.Unexplained:
		return r.Temporary() || concernsTransaction
	}
	usesRation := kind.stage == replyclass.Rcpt && r.Permanent() // see addressRation
	return topic == replyclass.RateLimit && !usesRation
}

// mayResend reports whether the bounds allow sending a refused job again at once. Other mail does not wait for a large
// message that was only deferred, or for one from a connection that has delivered nothing.
func (sj *scopeJudge) mayResend(j *job, results []spool.RecipientResult, c *conn) bool {
	isPermanent := results[0].Status == spool.Failed
	switch stage := j.stage(0); {
	case sj.a.queue.IsOutbound():
		return true
	case stage == replyclass.EndOfData:
		isPromising := !j.isLarge() && c.delivered.Load() > 0
		isWorthIt := isPermanent || isPromising || isTestOf(c, j) || !sj.a.schedulesRoutes()
		return isWorthIt && sj.a.rules.mayResend(j)
	case stage == replyclass.Rcpt && isPermanent:
		return !isRejectedAddress(&j.to[0].Deferral) && sj.a.addresses.hasExtra(0)
	}
	return true
}

// judge describes the refusals of a customer's server in the results, and schedules a rejection for volume like a deferral.
func (sj *scopeJudge) judge(j *job, results []spool.RecipientResult, c *conn) (f failure) {
	for i := range results {
		r := &results[i]
		if r.Status == spool.Sent || !sj.a.queue.IsAccount() {
			continue
		}
		if j.stage(i) == replyclass.EndOfData {
			c.refusedData.Store(true)
		}
		r.Deferral.History = sj.history(j, i, j.stage(i), c)
		r.Deferral.History.IsRejected = r.Reply.Permanent()
		topic := replyclass.Classify(j.stage(i), r.Reply).Topic
		if r.Status == spool.Failed && topic.IsVolume() {
			r.Status = spool.Deferred
		} else if !r.Reply.Temporary() {
			continue
		}
		concernsMessage := topic == replyclass.OneMessage || topic == replyclass.Greylisting || topic == replyclass.SenderRateLimit
		isExcused := concernsMessage && sj.a.budget.trustsText()
		isLateRejection := r.Deferral.History.IsRejected && j.stage(i) == replyclass.EndOfData // it never delays other mail
		if !isExcused && !isLateRejection {
			f.isDeferral = true
		}
		r.Deferral.Scope = spool.ScopeMessage
		takesMinutes := topic == replyclass.FullMailbox || topic == replyclass.Greylisting || replyclass.IsRelayDenied(r.Reply)
		if !takesMinutes && !sj.isLasting(j, i, r) {
			r.Deferral.Scope = spool.ScopeRoute
			sj.wantsRetry.Store(true)
		}
	}
	return f
}

// history returns the stored history of recipient i, updated for a failure at the given stage.
func (sj *scopeJudge) history(j *job, i int, stage replyclass.Stage, c *conn) spool.RetryHistory {
	h := j.to[i].Deferral.History
	if h.AtFallback && !c.isFallback {
		h = spool.RetryHistory{}
	}
	if c.isFallback {
		sj.a.awaitMainRoute(c)
	}
	h = sj.a.rules.countTransfers(h, int(j.transfers.Load()))
	h.Stage = uint8(stage)
	h.IsRejected = false
	h.AtFallback = c.isFallback
	return h
}

// isLasting reports whether recipient i has had the same failure so often that fast retries would be wasted. Once is
// enough for the transfer of a large message, if the server has accepted other mail since.
func (sj *scopeJudge) isLasting(j *job, i int, r *spool.RecipientResult) bool {
	a, prev := sj.a, &j.to[i]
	isSame := wasTried(*prev) && prev.LastReply.Code == r.Reply.Code && prev.LastReply.Status == r.Reply.Status
	if !isSame || a.budget.hasRecovered() {
		return false
	}
	if isCostly(&j.msg, &r.Deferral) && r.Reply.Code != 0 && prev.Deferral.At <= a.state.LastSuccess {
		return true
	}
	isRegular := a.rules.startsRound && !a.cause.Properties().Request
	return isRegular && j.msg.Attempts >= lastingAttempts
}

// interrupted returns the results for a job during which the connection was lost. A message that the server may have
// received gets no scope, and so no extra retries.
func (sj *scopeJudge) interrupted(j *job, c *conn, reason string, cause fault.Cause) []spool.RecipientResult {
	mayHaveArrived := cause.IsUnconfirmed()
	if mayHaveArrived {
		reason = smtpclient.Printable(reason, spool.MaxReplyTextBytes-len(possibleDuplicate)) + possibleDuplicate
	}
	results := j.localDeferrals(cause, mail.Reply{Status: mail.Status{4, 4, 2}, Text: reason})
	for i := range results {
		d := &results[i].Deferral
		d.Interruptions = j.to[i].Deferral.Interruptions + 1
		if sj.a.queue.IsAccount() {
			d.History = sj.history(j, i, j.stageReached(), c)
		}
		switch {
		case mayHaveArrived:
		case sj.isLasting(j, i, &results[i]):
			d.Scope = spool.ScopeMessage
		default:
			d.Scope = spool.ScopeConnection
			sj.wantsRetry.Store(true)
		}
	}
	return results
}
