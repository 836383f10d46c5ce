package delivery

import (
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// What became of a session's jobs: it goes to the mail log and the counters, to the clerk,
// and into the notes from which the session's end is told.

func (s *session) answerAll(j *job, reply mail.Reply) {
	s.local(j, j.all(fateOf(reply), reply))
}

// local takes results that we decided ourselves.
func (s *session) local(j *job, to []spool.RecipientResult) { s.result(j, to, "") }

// result logs, counts and reports what became of some recipients.
func (s *session) result(j *job, to []spool.RecipientResult, remote string) {
	now := s.now()
	r := spool.Result{ID: j.msg.ID, To: to, Remote: remote}
	sent, words, bad := 0, "", false
	for i := range to {
		rr := &to[i]
		later := s.reacts(j, rr, remote)
		retryAsSevenBit(&j.msg, rr, remote)
		s.count(rr.Fate)
		if !bad {
			words = rr.Reply.String()
		}
		leg := metric.Leg{ID: j.msg.ID, Queue: string(s.queue), From: j.msg.From, To: rr.Address, Remote: remote, Reply: rr.Reply, Delay: now.Sub(j.msg.Arrived)}
		switch rr.Fate {
		case spool.Sent:
			sent++
			s.mailLog.Sent(&leg)
		case spool.Deferred:
			bad = true
			if at := max(s.retryAt(&j.msg, now), now.Add(later)); r.RetryAt == 0 || at < r.RetryAt {
				r.RetryAt = at
			}
			s.mailLog.Deferred(&leg, r.RetryAt.Std())
		case spool.Failed:
			bad = true
			s.mailLog.Failed(&leg)
		}
	}
	s.note(func(n *notes) {
		n.answered++
		n.sent += sent
		if !n.failed && !n.lost && (bad || !n.bad) {
			n.words, n.bad = smtpclient.Printable(words, spool.MaxWordsBytes), bad
		}
	})
	if r.RetryAt != 0 {
		s.stays(r.RetryAt)
	}
	s.clerk.report(r)
}

func (s *session) retryAt(m *spool.Message, now mail.Time) mail.Time {
	if s.queue.IsOut() {
		return now.Add(spool.RetryOut(s.settings, m.Attempts+1))
	}
	return spool.RetryAccount(s.settings, now, now)
}

// later leaves a message whose body is not here as it was.
func (s *session) later(j *job, err error) {
	s.log.Warn("message body not available on this node; will retry", "queue", s.queue, "id", j.msg.ID, "error", err)
	s.stays(s.now().Add(bodyAgain))
}

// stays notes that a message stays in the queue until a time.
func (s *session) stays(until mail.Time) {
	s.note(func(n *notes) {
		if n.earliest == 0 || until < n.earliest {
			n.earliest = until
		}
	})
}

// unanswered notes a job that stays as it was.
func (s *session) unanswered(j *job) {
	s.note(func(n *notes) {
		if n.left == 0 || j.msg.ID < n.left {
			n.left = j.msg.ID
		}
	})
}
