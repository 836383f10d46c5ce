package session

import (
	"context"
	"errors"
	"slices"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// This file writes results to the mail log, the metrics, the attempt's progress and the spool.

// missingBodyRetryDelay is the retry delay for a message whose body is not available on this node.
const missingBodyRetryDelay = 5 * time.Minute

const unreadableText = "the message cannot be read from the spool"

var storeFaultTexts = map[fault.Cause]string{
	fault.ObjectStore:   unreadableText + ": the object store is unavailable",
	fault.ObjectDamaged: unreadableText + ": its object in the object store is missing or corrupt",
}

func (a *attempt) record(r *plan.Record) {
	defer a.reporter.report(r.Result)
	if r.IsNote {
		return
	}
	a.reportUnknownUsers(r.Msg, r.UnknownUsers)
	a.count(r.Msg, &r.Result, r.Result.RetryAt)
	n, results := &a.progress, r.Result.To
	// The first failure describes the attempt, or else its last delivery.
	i := slices.IndexFunc(results, func(r spool.RecipientResult) bool { return r.Status != spool.Sent })
	switch {
	case a.hasFailed():
	case i >= 0:
		info := fault.OfReply(results[i].Fault, results[i].Reply)
		n.setError(info.Display(results[i].Reply.String()), info)
	case !n.isError:
		n.reason = smtpclient.Printable(results[len(results)-1].Reply.String(), spool.MaxReplyTextBytes)
	}
}

// hasFailed reports whether the route's failure describes the attempt, whatever follows it.
func (a *attempt) hasFailed() bool { return a.progress.failed || a.plan.IsLost }

// count adds the results of a message to the mail log, the metrics and the progress.
func (a *attempt) count(m *spool.Message, r *spool.Result, retryAt mail.Time) {
	a.progress.answered++
	for i := range r.To {
		to := &r.To[i]
		entry := metric.Delivery{ID: m.ID, Queue: string(a.queue), From: m.From, To: to.Address, Remote: r.Remote, Reply: to.Reply, Delay: a.Now().Sub(m.Arrived)}
		switch to.Status {
		case spool.Sent:
			a.progress.sent++
			a.Metrics.results.WithLabelValues("sent").Inc()
			a.Traces.Inc(smtptrace.Out)
			a.MailLog.Sent(&entry)
		case spool.Deferred:
			a.Metrics.results.WithLabelValues("deferred").Inc()
			a.Traces.Inc(smtptrace.Deferred)
			a.MailLog.Deferred(&entry, retryAt.Std())
		case spool.Failed:
			a.Metrics.results.WithLabelValues("failed").Inc()
			a.MailLog.Failed(&entry)
		}
	}
}

// postBodyError is recordBodyError for the goroutine of a connection.
func (e *env) postBodyError(j *job, err error) {
	to := j.to
	e.post(func(a *attempt) { a.recordBodyError(j.planned, to, err) })
}

// recordBodyError defers recipients whose message is unreadable. If the body has not been replicated yet or the node is
// shutting down, it only schedules a retry and records no failure.
func (a *attempt) recordBodyError(j *plan.Job, to []spool.Recipient, err error) {
	if body.IsRemoteError(err) {
		a.deferRemote(j.Msg, to, err)
		return
	}
	a.progress.hasBodyError = true
	if isBodyUnavailable(err) {
		a.Log.Warn("message body not available on this node; will retry", "queue", a.queue, "id", j.Msg.ID, "error", err)
		a.plan.Keep(a.Now().Add(missingBodyRetryDelay))
		return
	}
	reply := systemDeferral(unreadableText + ": " + err.Error())
	a.step(plan.Decided{Job: j, Results: resultsFor(to, fault.Body, reply)})
}

// deferRemote defers recipients whose message cannot be read from the object store. The stored reply omits err, because
// customers and senders may see it. The message gets no retry time, so that the next session tries it.
func (a *attempt) deferRemote(m *spool.Message, to []spool.Recipient, err error) {
	if errors.Is(err, context.Canceled) { // the node is shutting down
		a.plan.Abandon(m.ID)
		a.control.halt()
		return
	}
	n, now := &a.progress, a.Now()
	if n.storeFault == fault.None {
		a.Log.Warn("cannot read queued mail from the object store; will retry", "queue", a.queue, "error", err)
	}
	n.storeFault = fault.ObjectDamaged
	retryAt := now.Add(a.Settings.Retry)
	if !errors.Is(err, body.ErrObjectDamaged) {
		n.storeFault, n.awaitsStore = fault.ObjectStore, true
		retryAt = min(retryAt, now.Add(missingBodyRetryDelay))
	}
	a.plan.Keep(retryAt)
	isNews := func(r spool.Recipient) bool { return r.Fault() != n.storeFault }
	if !m.ExpiresSoon(now) && !slices.ContainsFunc(to, isNews) { // so that a long outage costs no commands
		n.answered++
		return
	}
	reply := systemDeferral(storeFaultTexts[n.storeFault])
	result := spool.Result{ID: m.ID, To: resultsFor(to, n.storeFault, reply), IsExtra: a.cause == spool.CauseFastRetry}
	for i, r := range to {
		result.To[i].Deferral = spool.Deferral{History: r.Deferral.History}
		if a.plan.IsFinalized {
			result.To[i].Deferral.Rejection = r.Deferral.Rejection
		}
	}
	a.count(m, &result, retryAt)
	a.reporter.report(result)
}
