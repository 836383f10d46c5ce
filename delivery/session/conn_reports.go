package session

import (
	"context"
	"errors"
	"slices"

	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// This file turns what a connection has seen into events. It runs in the attempt's goroutine.

// recordReplies passes the replies to a job that is no longer in flight to the plan.
func (a *attempt) recordReplies(c *conn, j *job) {
	event := a.repliesTo(c, j)
	if j.isRefused() { // the plan may prefer other mail now
		for _, unsent := range c.resume() {
			event.Unsent = append(event.Unsent, unsent.planned)
			a.transit.end(unsent)
		}
	}
	a.step(event)
	a.transit.end(j)
}

// repliesTo classifies the replies that decide a result.
func (a *attempt) repliesTo(c *conn, j *job) plan.Replies {
	event := plan.Replies{Job: j.planned, Took: j.took, Transfers: j.transfers, Replies: make([]plan.Reply, 0, len(j.to))}
	for i := range j.to {
		if !j.isDecided(i) {
			continue
		}
		r := plan.Reply{To: j.to[i].Address, Classified: replyclass.Of(j.replyTo(i))}
		if r.Positive() {
			// Without the DSN extension, a sender who requested a success notification gets a "relayed" DSN (RFC 3461 section
			// 5.2.2).
			r.IsRelayed = !c.Ext.DSN && j.to[i].Notify.OnSuccess()
		} else {
			a.addHistory(&event.Histories, r.To)
			a.applyReplyRules(c, j, &r)
		}
		event.Replies = append(event.Replies, r)
	}
	return event
}

func (a *attempt) recordProbe(id plan.ConnID, to mail.Address, reply replyclass.Classified) {
	event := plan.Probed{Conn: id, Reply: reply}
	hasSiblings := a.path.routes != nil && !a.path.isATRN() && !a.path.route.ofAddress
	if hasSiblings && to.IsOffice() && !reply.Positive() {
		event.Siblings = a.path.routes.siblingDomains(to.Domain())
	}
	a.step(event)
}

// recordEnd handles the end of a connection, on which some jobs were still in flight. err is nil if it ended normally.
func (a *attempt) recordEnd(c *conn, inFlight []*job, err error) {
	event := plan.Closed{Transfers: map[*plan.Job]int{}}
	unconfirmed := 0
	for _, j := range inFlight {
		a.reportUnconfirmed(c, j, err)
		event.Transfers[j.planned] = j.transfers
		if j.sent {
			unconfirmed++
		}
	}
	a.Metrics.possibleDuplicates.Add(float64(unconfirmed))
	isCanceled := a.control.ctx.Err() != nil && !errors.Is(context.Cause(a.control.ctx), errTooLong)
	switch panicErr, hasPanicked := errors.AsType[*panicError](err); {
	case err == nil:
	case hasPanicked:
		a.handlePanic(panicErr.value)
		a.step(plan.Halt{})
	case errors.As(err, new(*bdatRejectedError)):
		a.noChunking = true
	case errors.As(err, new(*bodyReadError)) && len(inFlight) > 0 && !isCanceled: // one bad disk block must not stall the queue
		j := inFlight[len(inFlight)-1]
		a.recordBodyError(j.planned, j.to, err)
		a.drop(j)
	case isCanceled, errors.Is(err, errClaimExpired), errors.Is(err, context.Canceled):
		a.step(plan.Halt{})
		a.recordPartialReplies(c, inFlight, err, event.Transfers)
	default:
		a.noChunking = a.noChunking || unconfirmed > 1
		event.Loss = a.describeLoss(c, a.recordPartialReplies(c, inFlight, err, event.Transfers), err)
	}
	a.closeLink(c.link, event)
	for _, j := range inFlight {
		a.transit.end(j)
	}
	describesAttempt := a.plan.IsLost || a.plan.WasCutOff
	if n := &a.progress; event.Loss != nil && describesAttempt {
		n.setError(event.Loss.Reason, event.Loss.Fault)
		n.remote, n.banner = c.Remote.String(), c.Banner
	}
}

// closeLink passes the end of a connection to the plan.
func (a *attempt) closeLink(l *link, event plan.Closed) {
	a.remove(l)
	event.Conn = l.id
	a.step(event)
	for _, j := range l.inbox { // its goroutines have ended
		a.transit.end(j)
	}
}

// reportUnconfirmed adds to the history that a message was sent in full and lacks a final reply.
func (a *attempt) reportUnconfirmed(c *conn, j *job, err error) {
	hasReplied := errors.As(err, new(*serverClosingError)) || errors.As(err, new(*bdatRejectedError))
	to := j.unconfirmedRecipients()
	if hasReplied || len(to) == 0 {
		return
	}
	if protocol, _ := a.Protocol(); protocol >= spool.UnconfirmedVersion {
		a.reporter.report(spool.Result{ID: j.msg.ID, Remote: c.Host, Unconfirmed: to})
	}
}

// recordPartialReplies records the replies that arrived before a connection was lost. A rejected recipient counts as rejected
// even if the server then disconnected. It returns the jobs that are still in flight.
func (a *attempt) recordPartialReplies(c *conn, inFlight []*job, err error, transfers map[*plan.Job]int) []*job {
	if errors.As(err, new(*smtpclient.ProtocolError)) { // the replies cannot be matched to the commands reliably
		return inFlight
	}
	return slices.DeleteFunc(slices.Clone(inFlight), func(j *job) bool {
		event := a.repliesTo(c, j)
		if len(event.Replies) == 0 {
			return false
		}
		event.IsPartial = len(event.Replies) < len(j.to) && j.hasData() && j.hasRecipients() && !c.LMTP
		delete(transfers, j.planned)
		a.step(event)
		return !event.IsPartial
	})
}

func (a *attempt) describeLoss(c *conn, inFlight []*job, err error) *plan.Loss {
	l := &plan.Loss{Reason: "connection lost: " + err.Error(), Fault: lossFault(err)}
	if closeErr, is421 := errors.AsType[*serverClosingError](err); is421 {
		l = &plan.Loss{Reason: closeErr.reply.String(), Fault: fault.OfReply(fault.Other, closeErr.reply), Is421: true}
		a.applyThrottling(c.Host, c.Local, closeErr.reply)
	}
	l.Reason = smtpclient.Printable(l.Reason, spool.MaxReplyTextBytes)
	if len(inFlight) > 0 {
		j := inFlight[0]
		l.Job, l.Stage = j.planned, j.stageReached()
		l.HasData, l.HasMailReply, l.HasRecipients = j.hasData(), j.mail != mail.Reply{}, j.hasRecipients()
		l.IsUnconfirmed = !l.Is421 && j.sent && l.HasRecipients
	}
	return l
}

// lossFault describes the error that ended an established session. Its cause never needs a repair.
func lossFault(err error) fault.Info {
	switch info := smtpclient.FaultOf(err); {
	case info.TimedOut:
		return fault.Info{Cause: fault.Silent, TimedOut: true}
	case info.Cause == fault.TLS, info.Cause == fault.CertRefused:
		return fault.Info{Cause: fault.TLS}
	}
	return fault.Info{Cause: fault.Lost}
}
