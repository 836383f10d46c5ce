package plan

import (
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

const (
	// ErrorBudget is how many deferrals or lost connections in a row pause an attempt. Each earlier deferral since the server
	// last accepted mail allows one more, so that bad mail delays the rest by only a few seconds each.
	ErrorBudget = 3
	// maxExcused is after how many failures in a row a deferral counts even if its text blames the message or its sender.
	maxExcused = 15

	// skippedText replaces the server's text for mail that was not offered.
	skippedText = "not tried yet, because the server defers earlier mail for this recipient"
)

// budget decides from an attempt's results whether it sends more mail. The order has put the most promising mail first, so
// several failures in a row suggest that the server accepts nothing for now.
type budget struct {
	run       failureRun
	earlier   int // deferrals in a row before the attempt; 0 once it has delivered
	envelopes memo[envelope, deferredEnvelope]
	senders   senderPauses

	isPaused       bool
	owesMail       bool // the pause has left untried or due mail
	leftUntried    bool
	needsOtherNode bool // mail waits for another node's attempt
	isRecovering   bool // the server has accepted mail that it had refused
	releases       bool // it has accepted mail that it had rejected, and rejected nothing since
}

// failureRun counts the failed transactions since the last delivery.
type failureRun struct {
	all      int
	deferred int // including lost
	lost     int // connections
	retried  int // deferrals of mail that was not due
}

// deferredEnvelope counts the deferrals of one envelope before DATA.
type deferredEnvelope struct {
	count int
	size  int64
	reply mail.Reply
}

// countResults counts each recipient of a transaction. isInconclusive means that a deferral says nothing about its envelope.
func (a *Attempt) countResults(t *transaction, isInconclusive bool) {
	b, m := &a.budget, t.job.Msg
	for _, o := range t.outcomes {
		key := envelope{m.From, o.To}
		switch {
		case o.isSent():
			last := b.run
			b.run, b.earlier = failureRun{}, 0
			if t.overlaps { // the server may have stopped accepting mail since it began
				b.run = failureRun{all: min(last.all, 1), deferred: min(last.deferred, 1), lost: min(last.lost, 1)}
			}
			b.isRecovering = b.isRecovering || WasTried(*o.earlier)
			if o.earlier.Deferral.History.IsRejected && !t.overlaps {
				b.releases = true
			}
			b.senders.recordDelivery(m)
			delete(b.envelopes, key)
		case !isInconclusive && o.result.Deferral.Scope != spool.ScopeNone && o.Stage <= replyclass.Rcpt:
			b.envelopes.put(key, deferredEnvelope{b.envelopes[key].count + 1, m.Size, o.Reply.Reply})
		}
	}
	if t.has((*outcome).isRejected) {
		b.releases = false
	}
}

// countFailure counts a transaction that has delivered nothing, and returns how many there were in a row.
func (a *Attempt) countFailure(t *transaction, isDeferredAgain, canFailOver bool) (inARow int) {
	b, run := &a.budget, &a.budget.run
	run.all++
	if t.isDeferral {
		run.deferred++
	}
	isAnswered := t.is421 && t.outcomes[0].Stage == replyclass.EndOfData && !a.Policy.IsShared // like any deferral of the data
	if t.isCutOff && !isAnswered {
		run.lost++
	}
	if isDeferredAgain {
		run.retried++
	}
	switch {
	case a.Policy.IsShared:
		if t.isCutOff && !canFailOver {
			b.senders.record(t.job.Msg, a.now, true)
		}
		b.isPaused = b.isPaused || run.lost >= maxDeferredConns
	case canFailOver && run.deferred >= ErrorBudget:
		a.failover.isDue = true
	case max(run.deferred, run.lost) >= ErrorBudget+b.earlier && a.Policy.SchedulesRoute: // otherwise no fast retry follows
		b.isPaused = true
	}
	return run.all
}

// isUndecided reports whether the results of the open jobs could keep j from being sent.
func (a *Attempt) isUndecided(j *Job) bool {
	b := &a.budget
	switch {
	case a.Policy.IsShared:
		return b.run.lost > 0
	case j.isRationed, j.readiness > optional, b.run.deferred > 0:
		return true
	}
	return j.readiness == optional && !b.isRecovering
}

// admits reports whether a job whose turn has come is sent. Otherwise it arranges for the attempt that sends it.
func (a *Attempt) admits(j *Job) bool {
	if last := a.budget.senders.pausedAt(j.Msg); last != 0 {
		a.Keep(last.Add(a.Settings.OutboundRetryMin))
		return false
	}
	if !a.meetsCondition(j) {
		a.leave(j)
		return false
	}
	return true
}

func (a *Attempt) meetsCondition(j *Job) bool {
	b := &a.budget
	isRisky := j.isCostly || j.isRejected || j.isCutOff
	switch {
	case b.isPaused && j.readiness == untried: // new mail gets its chance, because it may differ from what has failed
		isCause := a.Cause == spool.CauseNew && a.State.Refusals.Streak.Deferrals > 0 && j.Msg.Arrived > a.PrevAttempt
		return isCause || j.Msg.Arrived > a.began
	case b.isPaused:
		return j.readiness == due && a.Cause == spool.CauseOperator && !a.Policy.IsShared
	case j.readiness == optional && isRisky:
		return b.run.all == 0
	case j.readiness == optional:
		return b.run.retried < ErrorBudget && b.run.lost == 0
	case j.readiness == ifReleased && j.isRejected:
		return b.releases
	case j.readiness == ifReleased:
		return b.isRecovering
	}
	return j.readiness <= due
}

// leave records that the attempt does not send a job.
func (a *Attempt) leave(j *Job) {
	b := &a.budget
	b.owesMail = b.owesMail || j.readiness <= due
	b.leftUntried = b.leftUntried || j.readiness == untried
	if j.readiness <= optional && !j.isRejected { // its turn may come at the next fast retry
		a.wantsRetry = true
	}
	a.Keep(0)
}

// skipEnvelopes removes the recipients from j for which the server keeps deferring its sender before DATA. A much smaller
// message is still tried, because it may fit in a nearly full mailbox.
func (a *Attempt) skipEnvelopes(j *Job) {
	b := &a.budget
	if len(b.envelopes) == 0 {
		return
	}
	var notes []spool.RecipientResult
	isBlank := slices.ContainsFunc(j.To, func(r spool.Recipient) bool { return r.LastReply == mail.Reply{} })
	j.takeAll(func(r *spool.Recipient) bool {
		e := b.envelopes[envelope{j.Msg.From, r.Address}]
		if e.count < ErrorBudget || j.Msg.Size < e.size/2 {
			return false
		}
		e.reply.Text = skippedText
		notes = append(notes, spool.RecipientResult{Address: r.Address, Status: spool.Deferred, Reply: e.reply,
			Deferral: spool.Deferral{Skipped: true}, Fault: a.generated()})
		return true
	})
	if len(notes) == 0 || j.readiness != untried {
		return
	}
	b.leftUntried = true
	if isBlank { // so that queue lists and delay warnings cover it
		a.do(Record{Msg: j.Msg, Result: spool.Result{ID: j.Msg.ID, To: notes, IsExtra: true}, IsNote: true})
	}
}

// resumeAt returns when the next attempt must continue after a pause, or 0.
func (a *Attempt) resumeAt() mail.Time {
	if !a.budget.owesMail {
		return 0
	}
	return a.now.Add(spool.FirstFastRetry * time.Duration(max(a.health.streak.Deferrals, ErrorBudget)) / ErrorBudget)
}

// expectsRefusal reports whether a customer's server will probably refuse j.
func (a *Attempt) expectsRefusal(j *Job) bool {
	wasRefused := !j.isUntried() && !a.budget.isRecovering
	hasAnswer := slices.ContainsFunc(j.To, func(r spool.Recipient) bool { return a.rejections.answers[r.Address] != nil })
	isDeferring := wasRefused || a.budget.earlier > 0
	if isDeferring && a.Policy.SparesLine {
		return true
	}
	return hasAnswer
}
