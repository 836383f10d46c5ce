package session

import (
	"context"
	"errors"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// Limits on a worker's consecutive unproductive connections.
const (
	MaxUnansweredConns = 2  // connections lost before any message was answered
	maxDeferredConns   = 20 // connections on which messages were only deferred
)

// reconnectPolicy decides whether a worker reconnects after a loss that the errorBudget does not cover. It does no I/O.
//
// If a connection removed mail from the queue, the worker always reconnects immediately, because some servers
// accept only one message per connection. Unproductive connections are retried a limited number of times.
type reconnectPolicy struct {
	unanswered int
	deferred   int
}

// shouldReconnect records the outcome of a lost connection and reports whether to open another. answered is the
// number of messages that got a reply, and completed is how many of them had a recipient leave the queue. timedOut
// means that the server stopped responding instead of disconnecting, so another connection could waste as much
// time.
func (p *reconnectPolicy) shouldReconnect(answered, completed int64, timedOut bool) bool {
	switch {
	case completed > 0:
		*p = reconnectPolicy{}
		return true
	case answered > 0:
		p.unanswered = 0
		p.deferred++
	default:
		p.unanswered++
		if timedOut {
			return false
		}
	}
	return p.unanswered < MaxUnansweredConns && p.deferred < maxDeferredConns
}

// reportUnconfirmed adds to the history each message that was sent in full on c, which err has ended, and lacks a final
// reply. It changes neither the jobs nor their retries.
func (w *worker) reportUnconfirmed(c *conn, err error) {
	var closeErr *serverClosingError
	var bdatErr *bdatRejectedError
	if errors.As(err, &closeErr) || errors.As(err, &bdatErr) { // the server has replied, and accepts nothing further
		return
	}
	for _, j := range w.tracker.jobs {
		to := j.unconfirmedRecipients()
		if len(to) == 0 {
			continue
		}
		if protocol, _ := w.a.deps.Protocol(); protocol >= spool.UnconfirmedVersion {
			w.a.results.reporter.report(spool.Result{ID: j.msg.ID, Remote: c.Host, Unconfirmed: to})
		}
	}
}

// unconfirmedRecipients returns the recipients for which the server may have received a job that is still in flight.
// With pipelining, the replies to the envelope may be missing too.
func (j *job) unconfirmedRecipients() (to []mail.Address) {
	if j.state != jobInFlight || !j.sent || j.mail.Code >= 400 {
		return nil
	}
	for i := range j.to {
		if j.rcpt[i].Code < 400 && j.finalReply(i).Code == 0 {
			to = append(to, j.to[i].Address)
		}
	}
	return to
}

// handleConnEnd handles the jobs left in the tracker when a connection ends, and reports whether to reconnect.
func (w *worker) handleConnEnd(c *conn, err error) (reconnect bool) {
	a := w.a
	defer w.tracker.reset(false)
	unconfirmed := w.tracker.numUnconfirmed()
	a.deps.Metrics.possibleDuplicates.Add(float64(unconfirmed))
	if err != nil {
		w.trace.Note("connection closed: " + err.Error())
	}
	var panicErr *panicError
	var bdatErr *bdatRejectedError
	var readErr *bodyReadError
	switch {
	case err == nil:
		if c.completed.Load() > 0 {
			w.reconnect = reconnectPolicy{}
		}
		a.status.update(func(n *progress) {
			if c.answered.Load() > 0 {
				n.connLost, n.wasCutOff = false, false
			}
		})
		if w.tracker.allDeferred() {
			w.failOver(c)
		}
		return true
	case errors.As(err, &panicErr):
		a.handlePanic(panicErr.value)
		return false
	case errors.As(err, &bdatErr) && c.Ext.Chunking:
		w.pool.noChunking.Store(true)
		return true
	case errors.As(err, &readErr):
		return w.deferUnreadable(err)
	case isConnLost(err) && len(w.tracker.jobs) == 0 && c.answered.Load() == 0 && w.feeder.remote.isInUse():
		return true // the connection was idle because of the object store, which is not the server's fault
	}
	w.recordPartialReplies(c, err)
	isCanceled := a.control.ctx.Err() != nil && !errors.Is(context.Cause(a.control.ctx), errTooLong)
	if !isConnLost(err) || isCanceled {
		return false
	}
	if unconfirmed > 1 {
		w.pool.noChunking.Store(true)
	}
	reconnect = w.handleConnLost(c, err)
	if w.tracker.reset(false); w.tracker.allDeferred() {
		w.failOver(c)
	}
	return reconnect
}

// deferUnreadable defers the message whose unreadable body aborted the connection. The worker then reconnects for
// the remaining messages, so that one bad disk block does not stall the queue.
func (w *worker) deferUnreadable(cause error) (reconnect bool) {
	j := w.tracker.first(jobInFlight)
	if j == nil || w.a.control.ctx.Err() != nil {
		return false
	}
	w.a.results.recordBodyError(j, cause)
	w.finishJob(j)
	return true
}

// recordPartialReplies records the replies that arrived before a connection was lost. A rejected recipient counts
// as rejected even if the server then disconnected.
func (w *worker) recordPartialReplies(c *conn, cause error) {
	if _, ok := errors.AsType[*smtpclient.ProtocolError](cause); ok {
		return // the replies cannot be matched to the commands reliably
	}
	for _, j := range slices.Clone(w.tracker.jobs) {
		if j.state != jobInFlight {
			continue
		}
		n := len(j.to)
		w.recordReplies(j, c)
		isCutOff := len(j.to) > 0 && j.hasData && j.numAccepted() > 0 && !c.LMTP // handleConnLost defers the other recipients
		if len(j.to) < n && !isCutOff && w.tracker.advance(j) {
			w.feeder.jobDone(j)
		}
	}
}

// lossFault describes the error that ended an established session. Its cause never needs a repair.
func lossFault(err error) fault.Info {
	info := smtpclient.FaultOf(err)
	switch {
	case info.TimedOut:
		info.Cause = fault.Silent
	case info.Cause == fault.TLS, info.Cause == fault.CertRefused:
		info.Cause = fault.TLS
	default:
		info.Cause = fault.Lost
	}
	return fault.Info{Cause: info.Cause, TimedOut: info.TimedOut}
}

// cutOffCause returns the cause for the recipients of a message that was in transit when its session ended.
func cutOffCause(session fault.Cause, mayHaveArrived bool) fault.Cause {
	switch {
	case !mayHaveArrived:
		return session
	case session == fault.Silent:
		return fault.Unanswered
	}
	return fault.Unconfirmed
}

// handleConnLost handles a lost connection and reports whether to reconnect. The message that the server was processing
// is deferred first, so that other mail goes before it even if the next connection fails. Later messages count as not
// attempted. If the server disconnected between two messages, none is deferred.
func (w *worker) handleConnLost(c *conn, err error) (reconnect bool) {
	a := w.a
	reason := smtpclient.Printable("connection lost: "+err.Error(), spool.MaxReplyTextBytes)
	info := lossFault(err)
	var closeErr *serverClosingError
	if errors.As(err, &closeErr) {
		info = fault.OfReply(fault.Other, closeErr.reply)
		reason = smtpclient.Printable(closeErr.reply.String(), spool.MaxReplyTextBytes)
		if a.queue.IsOutbound() {
			a.feedback.applyThrottling(a.feedback.replyRules.Match(c.Host, closeErr.reply), c.Host, c.Local, closeErr.reply)
		}
	}
	answered, completed := c.answered.Load(), c.completed.Load()
	j := w.tracker.first(jobInFlight)
	failsOver := completed == 0 && w.canFailOver(c)
	concernsMessage := false // and not the route
	if j != nil && isCutOff(j, answered, closeErr != nil) && a.blamesCutOff(j) {
		hangs := c.Watchdog.Fired() && completed == 0 && j.stageReached() < replyclass.EndOfData
		w.deferCutOff(j, c, reason, cutOffCause(info.Cause, closeErr == nil && j.isUnconfirmed()), failsOver)
		hasBudget := a.schedulesRoutes() || a.queue.IsOutbound()
		concernsMessage = hasBudget && !hangs
	}
	isLost := a.budget.isThrottled()
	reconnect = !isLost
	if !concernsMessage {
		reconnect = w.reconnect.shouldReconnect(answered, completed, c.Watchdog.Fired())
		isLost = answered == 0 || !reconnect
	}
	if failsOver {
		w.failOver(c)
		reconnect = true
	}
	a.status.update(func(n *progress) {
		n.connLost = isLost
		n.wasCutOff = concernsMessage
		n.wasReset = n.wasReset || closeErr == nil
		if isLost || concernsMessage {
			n.setError(reason, info)
			n.remote, n.banner = c.Remote.String(), c.Banner
		}
	})
	return reconnect
}

// isCutOff reports whether the loss of a connection counts as a failure of j, the first job in flight. A 421 reply after
// other messages may be a limit per connection, which a new connection tests unless that would repeat a costly transfer.
func isCutOff(j *job, answered int64, is421 bool) bool {
	isCostly := j.msg.Size >= largeMessage || wasTried(j.to[0])
	switch {
	case answered == 0:
		return true
	case is421:
		return isCostly && j.hasData && j.numAccepted() > 0
	}
	return j.mail.Code != 0 || j.stageReached() == replyclass.EndOfData
}

// blamesCutOff counts a lost connection, and reports whether j is deferred for it. If a customer's line drops, the small
// messages on all but the first connection count as not attempted.
func (a *attempt) blamesCutOff(j *job) bool {
	if j.isLarge() || a.queue.IsOutbound() {
		a.cutOffs.Add(1)
		return true
	}
	return a.cutOffs.CompareAndSwap(j.cutOffsBefore, j.cutOffsBefore+1)
}

// deferCutOff defers a job during which the connection was lost, or holds it for the next server.
func (w *worker) deferCutOff(j *job, c *conn, reason string, cause fault.Cause, failsOver bool) {
	results, recipients := w.a.scopes.interrupted(j, c, reason, cause), j.to
	j.reset() // its replies are no evidence, and may belong to recipients that have their results
	w.countResults(j, results, c, failure{isDeferral: true, isCutOff: true})
	j.clearDeferrals(results)
	j.to = nil
	if failsOver && !cause.IsUnconfirmed() {
		w.holdDeferrals(j, recipients, results, c.Host)
	} else {
		w.a.results.record(j, results, c.Host)
	}
	if w.tracker.advance(j) {
		w.feeder.jobDone(j)
	}
}
