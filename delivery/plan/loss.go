package plan

import (
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file decides what the end of a connection means.

const (
	// These limit the unproductive connections in a row.
	MaxUnansweredConns = 2  // lost before any message was answered
	maxDeferredConns   = 20 // with only deferrals

	// banDelay is how soon after a further connection a firewall's ban begins.
	banDelay = 3 * time.Second

	// possibleDuplicate ends the stored reason if a connection was lost after the whole message had been sent.
	possibleDuplicate = "; the server may have received the message"
)

// reconnects counts unproductive connections.
type reconnects struct{ unanswered, deferred int }

// allows counts a lost connection, and reports whether to open another. Any progress allows that, because some servers
// accept only one message per connection. After a timeout, another connection could waste as much time.
func (r *reconnects) allows(c *conn, timedOut bool) bool {
	switch {
	case c.completed > 0:
		*r = reconnects{}
	case c.answered > 0:
		r.unanswered = 0
		r.deferred++
	default:
		r.unanswered++
	}
	hangs := timedOut && c.answered == 0
	return !hangs && r.unanswered < MaxUnansweredConns && r.deferred < maxDeferredConns
}

func (e Closed) apply(a *Attempt) {
	p := &a.pool
	c := p.find(e.Conn)
	p.remove(c)
	jobs := slices.Clone(c.jobs)
	for _, j := range jobs {
		j.transfers += e.Transfers[j]
		a.release(j)
	}
	if c.isSpent && !c.isUntested() {
		p.messageLimit = c.answered
	}
	continues := true
	switch {
	case c.isUntested() && a.wasRefused(c, e.Loss):
	case e.Loss == nil:
		if c.completed > 0 {
			p.unproductive = reconnects{}
		}
		if c.answered > 0 {
			a.IsLost, a.WasCutOff = false, false
		}
	case len(jobs) == 0 && c.answered == 0 && a.queue.loads.isNeeded: // it was idle because of the object store
	default:
		continues = a.recordLoss(c, e.Loss)
	}
	a.requeue(jobs)
	switch {
	case !a.isSending() || len(p.conns) > 0:
	case !a.Policy.CanReconnect:
		a.interrupt()
	case !continues:
		a.fail(false)
	}
}

// wasRefused reports whether the end of an untested connection means only that the server allows no further one.
func (a *Attempt) wasRefused(c *conn, l *Loss) bool {
	switch {
	case l == nil:
		if c.dial.isDoubted {
			return true
		}
	case l.Job == nil:
		if !c.dial.isDoubted {
			a.recordRefusal(true)
		}
		return true
	case !l.Job.isTestOf(c):
	case !l.HasData, l.Is421 && a.mayTransferAgain(l.Job, &l.Job.To[0]):
		a.doubt(l.Job, c)
		return true
	}
	if l != nil || c.isSpent || c.hasFailedTest() { // so that it is not replaced at once
		a.pool.size.lower(len(a.pool.conns))
		a.pool.isFrozen = a.pool.isFrozen || c.answered >= maxUntested // each further one could defer as much
	}
	return false
}

// recordLoss handles a lost connection, and reports whether the route is still worth another. The message that the server
// was processing is deferred, so that other mail goes before it. Later messages count as not attempted.
func (a *Attempt) recordLoss(c *conn, l *Loss) (continues bool) {
	p := &a.pool
	if isOrderly := l.Is421 && c.delivered > 0; !isOrderly {
		a.recordBreak(c, l)
	}
	failsOver := c.completed == 0 && a.canFailOver(c)
	concernsMessage := false // and not the route
	if l.Job != nil && a.blames(c, l) {
		hangs := l.Fault.TimedOut && c.completed == 0 && l.Stage < replyclass.EndOfData
		concernsMessage = a.Policy.CanReconnect && !hangs
		a.deferCutOff(c, l, failsOver)
	}
	a.IsLost = a.budget.senders.isThrottled()
	continues = !a.IsLost
	if !concernsMessage {
		continues = p.unproductive.allows(c, l.Fault.TimedOut)
		a.IsLost = c.answered == 0 || !continues
	}
	a.WasCutOff = concernsMessage
	a.WasReset = a.WasReset || !l.Is421
	if failsOver {
		a.failover.leave(c.Addr)
		a.failover.isDue = true
	}
	return continues || failsOver
}

// recordBreak records what an unexpected loss suggests about the number of connections.
func (a *Attempt) recordBreak(c *conn, l *Loss) {
	p, dials := &a.pool, &a.pool.dials
	p.hasAccepted, p.lostAt, dials.refusal = false, a.now, nil
	wentSilent := l.Fault.TimedOut && !c.isUntested() && a.now.Sub(p.repliedAt) > banDelay
	switch {
	case wentSilent && dials.grewAt != 0 && p.repliedAt < dials.grewAt.Add(banDelay) && a.Policy.SchedulesRoute:
		p.size.refuse(dials.grewTo/2, true, a.now)
		if a.IsFinalized { // otherwise the spool cannot lift the limit if the line has only dropped
			p.size.refusal.RefusedUntil, p.size.refusal.WentSilent = a.now.Add(banMemory), true
		}
		dials.grewAt = 0
	case len(p.conns) == 1 && p.conns[0].delivered == 0: // some servers keep only the newest connection
		dials.refusal = &refusal{allowed: 1}
	}
}

// blames reports whether a loss counts as a failure of its job.
func (a *Attempt) blames(c *conn, l *Loss) bool {
	j := l.Job
	isCutOff := l.HasMailReply || l.Stage == replyclass.EndOfData
	if l.Is421 { // it may be a limit per connection, which a new one tests unless that would repeat a costly transfer
		isCostly := j.IsLarge() || !j.isUntried()
		isCutOff = isCostly && l.HasData && l.HasRecipients
	}
	// If a customer's line drops, the small messages on all but the first connection count as not attempted.
	sharesCause := j.cutOffs != a.pool.cutOffs && !j.IsLarge() && !a.Policy.IsShared
	wasBetween := c.answered > 0 && !isCutOff
	if wasBetween || sharesCause {
		return false
	}
	a.pool.cutOffs++
	return true
}

// deferCutOff defers the job during which c was lost, or holds it for the next address.
func (a *Attempt) deferCutOff(c *conn, l *Loss, failsOver bool) {
	j, reason, cause := l.Job, l.Reason, l.Fault.Cause
	if l.IsUnconfirmed {
		reason = mail.Truncate(reason, spool.MaxReplyTextBytes-len(possibleDuplicate)) + possibleDuplicate
		cause = fault.Unconfirmed
		if l.Fault.Cause == fault.Silent {
			cause = fault.Unanswered
		}
	}
	t := transaction{job: j, conn: c, isDeferral: true, isCutOff: true, is421: l.Is421}
	reply := Reply{Classified: replyclass.Classified{Reply: mail.Reply{Status: mail.Status{4, 4, 2}, Text: reason}, Stage: l.Stage}}
	for len(j.To) > 0 {
		reply.To = j.To[0].Address
		o := t.add(reply)
		o.result.Fault = cause
		o.result.Deferral.Interruptions = o.earlier.Deferral.Interruptions + 1
		a.updateHistory(o, c)
		switch {
		case l.IsUnconfirmed: // it gets no scope, and so no extra retries
		case a.isLasting(o):
			o.result.Deferral.Scope = spool.ScopeMessage
		default:
			o.result.Deferral.Scope = spool.ScopeConnection
			a.wantsRetry = true
		}
	}
	a.count(&t)
	a.conclude(&t, failsOver && !l.IsUnconfirmed)
}
