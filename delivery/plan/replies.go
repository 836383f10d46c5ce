package plan

import (
	"cmp"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/rejection"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file turns the replies to a job into results.

// transaction is what has become of a job on one connection.
type transaction struct {
	job      *Job
	conn     *conn
	outcomes []*outcome

	overlaps   bool // another connection has had a failure since it began
	isDeferral bool // it may show that the server accepts no mail for now
	isCutOff   bool
	is421      bool
}

// outcome is the result for one recipient, with all that led to it.
type outcome struct {
	Reply
	job     *Job
	earlier *spool.Recipient // before it
	server  *Server
	result  spool.RecipientResult

	connectFault fault.Info // zero unless it stands for a failed connection
	verdict      verdict    // only for a rejection that is judged by the rule
}

// add moves a recipient from the job to the outcomes.
func (t *transaction) add(r Reply) *outcome {
	o := &outcome{Reply: r, job: t.job, earlier: t.job.take(r.To), server: &t.conn.Server}
	o.result = spool.RecipientResult{Address: r.To, Status: StatusOf(r.Reply), Reply: r.Reply, Relayed: r.IsRelayed}
	if !o.isSent() {
		o.result.Deferral.Rejection = o.earlier.Deferral.Rejection
	}
	t.outcomes = append(t.outcomes, o)
	return o
}

// StatusOf returns the status that a reply's code stands for. A 503 only shows that client and server are out of step.
func StatusOf(r mail.Reply) spool.DeliveryStatus {
	switch {
	case r.Positive():
		return spool.Sent
	case r.Permanent() && r.Code != 503:
		return spool.Failed
	}
	return spool.Deferred
}

func (o *outcome) isSent() bool { return o.result.Status == spool.Sent }

func (o *outcome) isDeferred() bool { return o.result.Status == spool.Deferred }

// isRejected reports whether the reply is 5xx, whatever the status has become.
func (o *outcome) isRejected() bool { return StatusOf(o.Reply.Reply) == spool.Failed }

// isRepeat reports whether the recipient's last reply had the same codes.
func (o *outcome) isRepeat() bool {
	last := o.earlier.LastReply
	return last != mail.Reply{} && last.Code == o.Code && last.Status == o.Status
}

// furthest returns the first of the outcomes that got furthest.
func (t *transaction) furthest() *outcome {
	return slices.MaxFunc(t.outcomes, func(a, b *outcome) int { return cmp.Compare(a.Stage, b.Stage) })
}

func (t *transaction) has(matches func(*outcome) bool) bool {
	return slices.ContainsFunc(t.outcomes, matches)
}

func (e Replies) apply(a *Attempt) {
	j, c := e.Job, e.Job.conn
	a.pool.repliedAt = a.now
	a.learnHistories(e.Histories)
	j.transfers += e.Transfers
	t := transaction{job: j, conn: c, overlaps: a.pool.failures-c.failures != j.failuresElsewhere}
	for _, r := range e.Replies {
		t.add(r)
	}
	if !e.IsPartial || len(j.To) == 0 {
		a.release(j)
	}
	for _, unsent := range e.Unsent {
		c.started--
		a.release(unsent)
	}
	a.sendFirst(e.Unsent...)
	isTest := a.testsConn(&t)
	mayBeConnFault := len(j.To) == 0 && a.mayBeConnFault(&t, isTest)
	if mayBeConnFault && a.resend(&t) {
		return
	}
	if j.conn == nil && len(j.To) > 0 { // the server takes only so many recipients at a time
		j.isPinned, j.isRest = true, true
		a.sendFirst(j)
	}
	a.describe(&t)
	a.count(&t)
	isDelivered := t.has((*outcome).isSent)
	c.credit += creditStep
	if !isDelivered && t.outcomes[0].result.Deferral.Scope != spool.ScopeNone {
		c.credit = 0
	}
	// A rejection counts as progress even if the mail is kept, so that junk cannot make the attempt fail.
	if t.has(func(o *outcome) bool { return !o.isDeferred() }) {
		c.completed++
	}
	if isDelivered {
		c.delivered++
		c.took = movingAverage(c.took, e.Took)
		a.recordDelivery(j)
	} else if isTest {
		c.testsFailed++
	}
	a.judge(&t, mayBeConnFault)
	a.countAddresses(&t)
	c.answered++
	a.conclude(&t, a.canFailOver(c))
	wasScanned := t.outcomes[0].Stage == replyclass.EndOfData && t.outcomes[0].Permanent() && !c.isUntested()
	if isDelivered || wasScanned {
		a.recordTransfer(j, c, e.Took)
	}
}

// resend ends a connection that may be to blame for a refusal, and reports whether the job is sent again on another.
func (a *Attempt) resend(t *transaction) bool {
	j, c := t.job, t.conn
	isFirst := !c.isSpent
	c.isSpent = true
	if !a.mayResend(t) {
		return false
	}
	j.resends++
	a.describe(t)
	for _, o := range t.outcomes {
		to := *o.earlier
		a.noteResent(o, c)
		to.Deferral.Rejection = o.result.Deferral.Rejection
		j.To = append(slices.Clip(j.To), to)
		o.result.Status = spool.Deferred
	}
	if isRejectedAddress(&t.outcomes[0].result.Deferral) && j.isPinned {
		a.countExtra()
	}
	isTest := j.isTestOf(c)
	// The refusal of an untested connection costs the message nothing, unless it has cost a transfer.
	counts := !isTest || t.furthest().Stage == replyclass.EndOfData
	if counts && a.Policy.SchedulesRoute && !c.IsFallback {
		j.pending = t.outcomes
	}
	if isTest {
		a.doubt(j, c)
	} else if isFirst || t.furthest().result.Deferral.Rejection.Reason == rejection.Size {
		j.isResent = true
	}
	j.isPinned = j.isPinned || j.isResent || t.outcomes[0].Topic == replyclass.ConnectionLimit
	// It follows the jobs that the same limit has refused before.
	i := 0
	for i < len(a.queue.ready) && a.queue.ready[i].Msg.ID < j.Msg.ID && a.queue.ready[i].sentAt != 0 {
		i++
	}
	a.queue.ready = slices.Insert(a.queue.ready, i, j)
	return true
}

// count passes the outcomes of a transaction to all that decide about the attempt's other mail.
func (a *Attempt) count(t *transaction) {
	j, c, p := t.job, t.conn, &a.pool
	canFailOver := a.canFailOver(c)
	a.countResults(t, canFailOver || t.isCutOff)
	a.countStreak(t)
	var failed []mail.Address
	for _, o := range t.outcomes {
		if !o.isSent() {
			failed = append(failed, o.To)
		}
	}
	if len(failed) == 0 {
		return
	}
	hadItsTurn := p.failures == j.failures // otherwise it was sent before the order could react to the last failure
	p.failures++
	c.failures++
	t.isDeferral = t.isDeferral && hadItsTurn
	isRetry := WasTried(*t.outcomes[0].earlier)
	isRejection := !t.has((*outcome).isDeferred)
	inARow := 0
	if len(failed) == len(t.outcomes) {
		concernsRoute := t.isDeferral && t.outcomes[0].result.Deferral.Scope == spool.ScopeRoute
		busy := p.count(func(o *conn) bool { return o != c && len(o.jobs) > 0 })
		isFirstLoss := t.isCutOff && hadItsTurn
		if mayBeOverload := concernsRoute || isFirstLoss; mayBeOverload && busy > 0 {
			p.size.lower((busy + 1) / 2)
		}
		inARow = a.countFailure(t, isRetry && !isRejection && j.readiness >= optional, canFailOver)
	}
	// A few rejections leave the order alone, because they cost little.
	isCostly := inARow > 1 && j.IsLarge()
	if isRejection && inARow < ErrorBudget && !isCostly && !isRetry {
		return
	}
	afterData := a.Policy.SparesLine && t.has(func(o *outcome) bool { return !o.isSent() && o.Stage == replyclass.EndOfData })
	order := &a.queue.order
	order.blame(j.Msg, failed, afterData)
	order.refused.put(senderOf(j.Msg), true)
	order.refused[party{recipient: failed[0]}] = true
	for _, resend := range a.queue.ready {
		if !resend.isPinned { // a new connection has not helped, so its deferral stands
			a.recordPending(resend)
		}
	}
	a.reorder()
}

// conclude records the outcomes of a transaction, except for those that wait for something.
func (a *Attempt) conclude(t *transaction, failsOver bool) {
	var final, deferrals []*outcome
	for _, o := range t.outcomes {
		t.job.takePending(o.To)
		switch {
		case o.verdict.awaitsUser:
		case failsOver && o.isDeferred():
			deferrals = append(deferrals, o)
		default:
			final = append(final, o)
		}
	}
	if len(deferrals) > 0 {
		a.hold(t.job, deferrals, t.conn)
	}
	a.record(final, 0)
	a.recordDecided()
}

// recordPending records the deferrals of a job that is not sent again, and removes their recipients.
func (a *Attempt) recordPending(j *Job) {
	for _, o := range j.pending {
		j.take(o.To)
	}
	a.record(j.pending, 0)
	j.pending = nil
}

func (e Decided) apply(a *Attempt) {
	j, c := e.Job, e.Job.conn
	var outcomes []*outcome
	for _, result := range e.Results {
		o := &outcome{job: j, earlier: j.take(result.Address), server: &Server{}, result: result}
		o.To = result.Address
		if result.Fault == fault.None && !o.isSent() {
			o.result.Fault = a.generated()
		}
		a.budget.needsOtherNode = a.budget.needsOtherNode || result.Fault == fault.AwaitsNode
		// A recipient that an earlier server has deferred keeps that result, because that server may accept it later.
		if pending := j.takePending(o.To); pending != nil && !o.isSent() {
			o = pending
		} else if c.IsFallback && result.Fault == fault.None {
			a.deferUnfit(o)
		}
		outcomes = append(outcomes, o)
	}
	a.record(outcomes, e.RetryBy)
}

// deferUnfit defers a recipient whose message cannot be sent to the fallback, for example because of its size.
func (a *Attempt) deferUnfit(o *outcome) {
	a.awaitMainRoute()
	r := &o.result
	r.Status = spool.Deferred
	r.Reply = mail.Reply{Status: mail.Status{4, 4, 1}, Text: "the route is unreachable, and the fallback route cannot take the message: " + r.Reply.Text}
	r.Deferral.History = spool.RetryHistory{Stage: uint8(replyclass.Hello), AtFallback: true}
}
