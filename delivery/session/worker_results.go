package session

import (
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file turns the replies to a worker's jobs into results.

// recordReplies records the results that the replies to j determine. It leaves the recipients that must be sent
// again in j.to.
func (w *worker) recordReplies(j *job, c *conn) {
	decided, rest := j.splitDecided()
	if len(decided.to) == 0 {
		return
	}
	rawResults := decided.results(c.Ext.DSN)
	isTest := c.isUntested() && !w.a.scopes.isOrdinary(decided, rawResults)
	if !c.isUntested() {
		w.a.scopes.recordOrdinary(decided, rawResults)
	}
	isAtLimit := len(rest) == 0 && w.mayBeConnFault(decided, rawResults, c, isTest)
	if isAtLimit && w.keepForOtherConn(j, decided, rawResults, c) {
		return
	}
	decided.overlap = int(w.a.failuresElsewhere(c) - decided.beganElsewhere)
	w.countResults(decided, rawResults, c, w.a.scopes.judge(decided, rawResults, c))
	c.credit.Add(creditStep)
	isDelivered := slices.ContainsFunc(rawResults, isSent)
	if isDelivered {
		c.delivered.Add(1)
	} else if rawResults[0].Deferral.Scope != spool.ScopeNone {
		c.credit.Store(0)
	}
	if isTest {
		c.testsFailed.Add(1)
	}
	needs := evidence{conn: c, number: w.a.failures.Load(), isDoubted: isAtLimit, needsSameConn: c.isUntested()}
	results, recipients := w.a.policy.apply(decided, rawResults, needs, w.canFailOver(c))
	j.to, j.source = rest, c.Local
	j.clearDeferrals(results)
	c.answered.Add(1)
	// A rejection counts as progress even if the mail is kept, so that junk cannot make the session fail.
	if slices.ContainsFunc(rawResults, func(r spool.RecipientResult) bool { return r.Status != spool.Deferred }) {
		c.completed.Add(1)
	}
	if w.canFailOver(c) {
		results = w.holdDeferrals(j, recipients, results, c.Host)
	}
	if len(results) > 0 {
		w.a.results.record(j, results, c.Host)
	}
	w.a.resolvePending(false)
	wasScanned := decided.stage(0) == replyclass.EndOfData && rawResults[0].Reply.Permanent() && !c.isUntested()
	if isDelivered || wasScanned {
		w.pool.recordTransfer(w, j, c, isDelivered)
	}
}

// mayBeConnFault reports whether another connection might deliver a job that c has not.
func (w *worker) mayBeConnFault(j *job, results []spool.RecipientResult, c *conn, isTest bool) bool {
	if isTestOf(c, j) {
		return isTest && mayBeRefusedConn(j, results)
	}
	return w.a.scopes.isConnectionScope(j, results, c)
}

// keepForOtherConn ends c after mayBeConnFault, and reports whether the refused job j is sent again.
func (w *worker) keepForOtherConn(j, decided *job, results []spool.RecipientResult, c *conn) bool {
	isFirst := !c.isSpent.Swap(true)
	if !w.a.scopes.mayResend(decided, results, c) {
		return false
	}
	if isTestOf(c, j) {
		w.pool.doubt(j, c)
		if decided.stage(0) == replyclass.EndOfData { // the transfer counts if a working connection fails too
			w.holdRefusal(j, decided, results, c)
		}
		return true
	}
	j.wasResent = isFirst
	w.holdRefusal(j, decided, results, c)
	return true
}

// holdRefusal keeps the results of a job that is to be sent again, so that they count if that does not happen.
func (w *worker) holdRefusal(j, decided *job, results []spool.RecipientResult, c *conn) {
	if !w.a.schedulesRoutes() || c.isFallback {
		return
	}
	w.a.scopes.judge(decided, results, c)
	if !slices.ContainsFunc(results, func(r spool.RecipientResult) bool { return r.Status != spool.Deferred }) {
		j.refusal = heldRefusal{results, c.Host}
	}
}

// recordHeldRefusal records the heldRefusal of j, and reports whether it had one.
func (a *attempt) recordHeldRefusal(j *job) bool {
	if j.refusal.results == nil {
		return false
	}
	a.refusals.recordHeldRefusal(j)
	a.results.record(j, j.refusal.results, j.refusal.remote)
	return true
}

// countResults passes the results of a transaction to all that decide about the attempt's other mail.
func (w *worker) countResults(j *job, results []spool.RecipientResult, c *conn, f failure) {
	a := w.a
	canFailOver := w.canFailOver(c)
	a.budget.recordResults(j, results, canFailOver || f.isCutOff)
	if a.queue.IsAccount() {
		a.refusals.recordResults(j, results, c, f)
		a.addresses.recordResults(j, results)
	}
	var failed []mail.Address
	isRejected, afterData := true, false
	for _, r := range results {
		if r.Status != spool.Sent {
			failed = append(failed, r.Address)
			isRejected = isRejected && r.Status == spool.Failed
			afterData = afterData || stageOf(&r.Deferral) == replyclass.EndOfData
		}
	}
	if len(failed) == 0 {
		return
	}
	c.failures.Add(1)
	hadItsTurn := a.failures.Add(1)-1 == j.began // otherwise it was sent before the order could react to the last failure
	f.isDeferral = f.isDeferral && hadItsTurn
	isRetry := wasTried(j.to[0])
	f.isDeferredAgain = isRetry && !isRejected
	inARow := 0
	if len(failed) == len(results) {
		concernsRoute := f.isDeferral && results[0].Deferral.Scope == spool.ScopeRoute
		w.pool.recordFailure(concernsRoute || f.isCutOff && hadItsTurn)
		inARow = a.budget.recordFailure(&j.msg, f, c, canFailOver)
	}
	// A few rejections leave the order alone. They cost little, and need mail behind them as evidence.
	isCostly := inARow > 1 && j.msg.Size >= largeMessage
	isHarmless := isRejected && inARow < faultThreshold && !isCostly && !isRetry
	if isHarmless {
		return
	}
	movesAccount := w.feeder.order.blame(&j.msg, failed, afterData)
	if a.queue.IsAccount() || f.isCutOff || movesAccount { // outbound connections do not wait for each other at every refusal
		w.feeder.invalidateJobs()
	}
}
