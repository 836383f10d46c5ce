package session

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// resultRecorder writes delivery results to the mail log, the metrics, the session status and the spool.
type resultRecorder struct {
	queue    spool.QueueName
	settings *spool.Settings
	now      func() mail.Time
	log      *slog.Logger
	mailLog  *metric.MailLog
	metrics  *Metrics
	traces   *smtptrace.Registry
	feedback *remoteFeedback
	status   *status
	control  *control
	reporter *resultReporter

	cause         spool.Cause
	generated     func() fault.Cause // the cause of a local result that has none
	scheduleRetry func(m *spool.Message, r *spool.RecipientResult, isExtra bool, minDelay time.Duration) mail.Time
}

// generatedCause returns fault.Generated, unless some node does not know it yet.
func (s *Session) generatedCause() fault.Cause {
	if s.storesRejections() {
		return fault.Generated
	}
	return fault.Other
}

func (rec *resultRecorder) recordAll(j *job, reply mail.Reply) {
	rec.recordLocal(j, j.uniformResults(replyStatus(reply), reply))
}

// recordLocal records results that were decided locally instead of by a server's reply.
func (rec *resultRecorder) recordLocal(j *job, results []spool.RecipientResult) {
	for i := range results {
		if r := &results[i]; r.Fault == fault.None && r.Status != spool.Sent {
			r.Fault = rec.generated()
		}
	}
	rec.record(j, results, "")
}

// record logs, counts and reports the results for some recipients of j. remote is the server that replied, or ""
// for local results.
func (rec *resultRecorder) record(j *job, results []spool.RecipientResult, remote string) {
	now := rec.now()
	r := spool.Result{ID: j.msg.ID, To: results, Remote: remote, IsExtra: rec.isExtra(&j.msg, results, now)}
	sent, reason, isError := 0, "", false
	var info fault.Info
	for i := range results {
		rr := &results[i]
		minDelay := rec.feedback.applyReplyRules(j, rr, remote)
		retryAsSevenBit(&j.msg, rr, remote)
		rec.feedback.reportUnknownRecipient(&j.msg, rr, remote)
		rec.count(rr.Status)
		if rr.Status != spool.Sent {
			rr.Fault = cmp.Or(rr.Fault, fault.Other)
		}
		if !isError {
			reason = rr.Reply.String()
		}
		if !isError && rr.Status != spool.Sent { // a delivery has no fault, which keeps the usual records small
			info = fault.OfReply(rr.Fault, rr.Reply)
			reason = info.Display(reason)
		}
		entry := metric.Delivery{ID: j.msg.ID, Queue: string(rec.queue), From: j.msg.From, To: rr.Address, Remote: remote, Reply: rr.Reply, Delay: now.Sub(j.msg.Arrived)}
		switch rr.Status {
		case spool.Sent:
			sent++
			rec.mailLog.Sent(&entry)
		case spool.Deferred:
			isError = true
			r.RetryAt = earliest(r.RetryAt, rec.scheduleRetry(&j.msg, rr, r.IsExtra, minDelay))
			rec.mailLog.Deferred(&entry, r.RetryAt.Std())
		case spool.Failed:
			isError = true
			rr.Deferral = spool.Deferral{}
			rec.mailLog.Failed(&entry)
		}
	}
	rec.status.update(func(n *progress) {
		n.answered++
		n.sent += sent
		hidesError := n.isError && !isError
		if !n.failed && !n.connLost && !hidesError {
			n.reason, n.isError = smtpclient.Printable(reason, spool.MaxReplyTextBytes), isError
			n.fault = info
		}
	})
	rec.reporter.report(r)
}

// retryMissingBody schedules a retry for a message whose body is not available on this node. The message record is
// not changed.
func (rec *resultRecorder) retryMissingBody(j *job, err error) {
	rec.log.Warn("message body not available on this node; will retry", "queue", rec.queue, "id", j.msg.ID, "error", err)
	rec.status.recordRetryAt(rec.now().Add(missingBodyRetryDelay))
}

// recordBodyError defers a message whose body is unreadable. If the body has not been replicated yet or the node is
// shutting down, it only schedules a retry and records no failure.
func (rec *resultRecorder) recordBodyError(j *job, err error) {
	if body.IsRemoteError(err) {
		rec.deferRemote(j, err)
		return
	}
	rec.status.update(func(n *progress) { n.hasBodyError = true })
	if isBodyUnavailable(err) {
		rec.retryMissingBody(j, err)
		return
	}
	text := smtpclient.Printable(unreadableText+": "+err.Error(), spool.MaxReplyTextBytes)
	rec.recordLocal(j, j.localDeferrals(fault.Body, mail.Reply{Code: 451, Status: mail.Status{4, 3, 0}, Text: text}))
}

const unreadableText = "the message cannot be read from the spool"

var storeFaultTexts = map[fault.Cause]string{
	fault.ObjectStore:   unreadableText + ": the object store is unavailable",
	fault.ObjectDamaged: unreadableText + ": its object in the object store is missing or corrupt",
}

// deferRemote defers a message whose body cannot be read from the object store. The stored reply omits err, because
// customers and senders may see it. The message gets no retry time, so that the next session tries it.
func (rec *resultRecorder) deferRemote(j *job, err error) {
	if errors.Is(err, context.Canceled) { // the node is shutting down
		rec.status.recordUnanswered(j.msg.ID)
		rec.control.halt()
		return
	}
	cause, now := fault.ObjectStore, rec.now()
	if errors.Is(err, body.ErrObjectDamaged) {
		cause = fault.ObjectDamaged
	}
	retryAt := rec.recordStoreFault(cause, err)
	if showsFault(&j.msg, j.to, cause, now) {
		return
	}
	reply := mail.Reply{Code: 451, Status: mail.Status{4, 3, 0}, Text: storeFaultTexts[cause]}
	results := j.localDeferrals(cause, reply)
	for i, r := range j.to {
		results[i].Deferral.History = r.Deferral.History
		results[i].Deferral.Rejection = storedRecipient(&j.msg, r.Address).Deferral.Rejection
		rec.count(spool.Deferred)
		rec.mailLog.Deferred(&metric.Delivery{ID: j.msg.ID, Queue: string(rec.queue), From: j.msg.From, To: r.Address, Reply: reply, Delay: now.Sub(j.msg.Arrived)}, retryAt.Std())
	}
	rec.reporter.report(spool.Result{ID: j.msg.ID, To: results, IsExtra: rec.cause == spool.CauseFastRetry})
}

// recordStoreFault records in the session status that a message stays queued because of the object store. It returns
// when the queue is retried at the latest.
func (rec *resultRecorder) recordStoreFault(cause fault.Cause, err error) (retryAt mail.Time) {
	outage, first := cause == fault.ObjectStore, false
	if retryAt = rec.now().Add(rec.settings.Retry); outage {
		retryAt = min(retryAt, rec.now().Add(missingBodyRetryDelay))
	}
	rec.status.recordRetryAt(retryAt)
	rec.status.update(func(n *progress) {
		first = n.storeFault == fault.None
		n.answered++
		n.storeFault, n.awaitsStore = cause, n.awaitsStore || outage
	})
	if first {
		rec.log.Warn("cannot read queued mail from the object store; will retry", "queue", rec.queue, "error", err)
	}
	return retryAt
}

// showsFault reports whether recording a fault for the recipients to would add nothing to the record of m. A long
// outage then costs no commands.
func showsFault(m *spool.Message, to []spool.Recipient, cause fault.Cause, now mail.Time) bool {
	return !m.ExpiresSoon(now) && !slices.ContainsFunc(to, func(r spool.Recipient) bool { return r.Fault() != cause })
}

func (rec *resultRecorder) count(status spool.DeliveryStatus) {
	rec.metrics.countResult(status)
	switch status {
	case spool.Sent:
		rec.traces.Inc(smtptrace.Out)
	case spool.Deferred:
		rec.traces.Inc(smtptrace.Deferred)
	}
}
