package session

import (
	"log/slog"

	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
)

// resultRecorder writes delivery results to the mail log, the metrics, the session status and the spool.
type resultRecorder struct {
	queue    spool.QueueName
	settings *spool.Settings
	now      func() mail.Time
	log      *slog.Logger
	mailLog  *metric.MailLog
	metrics  *Metrics
	board    *smtptrace.Registry
	feedback *remoteFeedback
	status   *status
	clerk    *clerk // set when the claim is granted
}

func (rec *resultRecorder) answerAll(j *job, reply mail.Reply) {
	rec.local(j, j.all(fateOf(reply), reply))
}

// local takes results that we decided ourselves.
func (rec *resultRecorder) local(j *job, to []spool.RecipientResult) { rec.result(j, to, "") }

// result logs, counts and reports what became of some recipients.
func (rec *resultRecorder) result(j *job, to []spool.RecipientResult, remote string) {
	now := rec.now()
	r := spool.Result{ID: j.msg.ID, To: to, Remote: remote}
	sent, words, bad := 0, "", false
	for i := range to {
		rr := &to[i]
		later := rec.feedback.reacts(j, rr, remote)
		retryAsSevenBit(&j.msg, rr, remote)
		rec.count(rr.Status)
		if !bad {
			words = rr.Reply.String()
		}
		leg := metric.Delivery{ID: j.msg.ID, Queue: string(rec.queue), From: j.msg.From, To: rr.Address, Remote: remote, Reply: rr.Reply, Delay: now.Sub(j.msg.Arrived)}
		switch rr.Status {
		case spool.Sent:
			sent++
			rec.mailLog.Sent(&leg)
		case spool.Deferred:
			bad = true
			if at := max(rec.retryAt(&j.msg, now), now.Add(later)); r.RetryAt == 0 || at < r.RetryAt {
				r.RetryAt = at
			}
			rec.mailLog.Deferred(&leg, r.RetryAt.Std())
		case spool.Failed:
			bad = true
			rec.mailLog.Failed(&leg)
		}
	}
	rec.status.note(func(n *notes) {
		n.answered++
		n.sent += sent
		if !n.failed && !n.lost && (bad || !n.bad) {
			n.words, n.bad = smtpclient.Printable(words, spool.MaxReplyTextBytes), bad
		}
	})
	if r.RetryAt != 0 {
		rec.status.stays(r.RetryAt)
	}
	rec.clerk.report(r)
}

func (rec *resultRecorder) retryAt(m *spool.Message, now mail.Time) mail.Time {
	if rec.queue.IsOutbound() {
		return now.Add(spool.OutboundBackoff(*rec.settings, m.Attempts+1))
	}
	return spool.NextAccountRetry(*rec.settings, now, now)
}

// later leaves a message whose body is not here as it was.
func (rec *resultRecorder) later(j *job, err error) {
	rec.log.Warn("message body not available on this node; will retry", "queue", rec.queue, "id", j.msg.ID, "error", err)
	rec.status.stays(rec.now().Add(bodyAgain))
}

// spoil defers a message whose body cannot be read to its end. One that is
// not here yet, or not any more because the node ends, is nobody's trouble.
func (rec *resultRecorder) spoil(j *job, err error) {
	if absent(err) {
		rec.later(j, err)
		return
	}
	rec.local(j, j.all(spool.Deferred, mail.Reply{Code: 451, Status: mail.Status{4, 3, 0},
		Text: smtpclient.Printable(spool.FaultBody+": "+err.Error(), spool.MaxReplyTextBytes)}))
}

func (rec *resultRecorder) count(f spool.DeliveryStatus) {
	rec.metrics.fate(f)
	switch f {
	case spool.Sent:
		rec.board.Inc(smtptrace.Out)
	case spool.Deferred:
		rec.board.Inc(smtptrace.Deferred)
	}
}
