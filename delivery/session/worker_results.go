package session

import (
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/rejection"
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
	results := w.a.rejections.apply(decided, rawResults, c, isAtLimit)
	if w.a.queue.IsAccount() {
		w.a.addresses.recordResults(decided, results)
	}
	j.to, j.source = rest, c.Local
	j.clearDeferrals(results)
	c.answered.Add(1)
	// A rejection counts as progress even if the mail is kept, so that junk cannot make the session fail.
	if slices.ContainsFunc(rawResults, func(r spool.RecipientResult) bool { return r.Status != spool.Deferred }) {
		c.completed.Add(1)
	}
	if w.canFailOver(c) {
		results = w.holdDeferrals(j, decided.to, results, c.Host)
	}
	results = slices.DeleteFunc(results, func(r spool.RecipientResult) bool { return r.Status == 0 })
	if len(results) > 0 {
		w.a.results.record(j, results, c.Host)
	}
	w.a.rejections.flush(false)
	wasScanned := decided.stage(0) == replyclass.EndOfData && rawResults[0].Reply.Permanent() && !c.isUntested()
	if isDelivered || wasScanned {
		w.pool.recordTransfer(w, j, c, isDelivered)
	}
}

// mayBeConnFault reports whether another connection might deliver a job that c has not.
func (w *worker) mayBeConnFault(j *job, results []spool.RecipientResult, c *conn, isTest bool) bool {
	switch {
	case w.needsSecondTry(j, results, c):
		return true
	case isTestOf(c, j):
		return isTest && mayBeRefusedConn(j, results)
	}
	return w.a.scopes.isConnectionScope(j, results, c)
}

// needsSecondTry reports whether a job was rejected for its size, which only a second try on a new connection confirms. The
// limit may be one for all data on a connection.
func (w *worker) needsSecondTry(j *job, results []spool.RecipientResult, c *conn) bool {
	if !w.a.doubtsRejections() || c.isFallback || w.a.plan.isATRN() || slices.ContainsFunc(results, isSent) {
		return false
	}
	for i, r := range results {
		if isTooLarge(j, i, r) {
			return !w.a.rejections.stillCounts(j.to[i]) || !isOnNewConn(j, c)
		}
	}
	return false
}

func isTooLarge(j *job, i int, r spool.RecipientResult) bool {
	return isRejected(r) && rejection.ReasonFor(j.stage(i), r.Reply, j.msg.Size, false) == rejection.Size
}

// keepForOtherConn ends c after mayBeConnFault, and reports whether the refused job j is sent again.
func (w *worker) keepForOtherConn(j, decided *job, results []spool.RecipientResult, c *conn) bool {
	isFirst := !c.isSpent.Swap(true)
	if !w.a.scopes.mayResend(decided, results, c) {
		return false
	}
	j.to = w.a.rejections.noteResent(decided, results, c)
	for i := range results { // for holdRefusal
		results[i].Deferral.Rejection = j.to[i].Deferral.Rejection
	}
	if isTestOf(c, j) {
		w.pool.doubt(j, c)
		if decided.stage(0) == replyclass.EndOfData { // the transfer counts if a working connection fails too
			w.holdRefusal(j, decided, results, c)
		}
		return true
	}
	j.wasResent = isFirst || j.to[0].Deferral.Rejection.Reason == rejection.Size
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
	}
	var failed []mail.Address
	allRejected, afterData := true, false
	for _, r := range results {
		if r.Status != spool.Sent {
			failed = append(failed, r.Address)
			allRejected = allRejected && r.Status == spool.Failed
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
	f.isDeferredAgain = isRetry && !allRejected
	inARow := 0
	if len(failed) == len(results) {
		concernsRoute := f.isDeferral && results[0].Deferral.Scope == spool.ScopeRoute
		w.pool.recordFailure(concernsRoute || f.isCutOff && hadItsTurn)
		inARow = a.budget.recordFailure(&j.msg, f, c, canFailOver)
	}
	// A few rejections leave the order alone. They cost little.
	isCostly := inARow > 1 && j.msg.Size >= largeMessage
	isHarmless := allRejected && inARow < ErrorBudget && !isCostly && !isRetry
	if isHarmless {
		return
	}
	movesAccount := w.feeder.order.blame(&j.msg, failed, afterData)
	if a.queue.IsAccount() || f.isCutOff || movesAccount { // outbound connections do not wait for each other at every refusal
		w.feeder.invalidateJobs()
	}
}
