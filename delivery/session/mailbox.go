package session

import (
	"context"
	"fmt"
	"math"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// A remote domain can become a local mailbox domain while outbound mail for it is queued. Its MX records then point
// to this server and it has no route, so the mail is moved to the account's mailbox. The move takes two commands:
// one stores the copy and one settles the original. As with an SMTP push, a crash between the two steps or a lost
// response to the first causes a duplicate.

// mailboxLogin returns the account whose mailbox receives the mail of this outbound queue, or "" if the mail is
// delivered by SMTP.
func (s *Session) mailboxLogin() mail.Login {
	if !s.queue.IsOutbound() {
		return ""
	}
	d, err := s.deps.Directory.DomainFor(s.queue.Domain())
	if err != nil || d == nil || d.IsPushed() { // hostedTarget repeats the lookup and reports the error
		return ""
	}
	s.feedback.hosted = true
	return d.Login
}

// deliverToMailbox stores the feeder's jobs in the mailbox of login and records a synthetic SMTP reply for each.
// Failures are always temporary, because a full mailbox may have space later.
func (w *worker) deliverToMailbox(login mail.Login) {
	s, quotaLeft := w.s, int64(math.MaxInt64)
	for s.status.startTimer(s.cfg.SessionLimit, &s.control); w.awaitJob() && s.mailboxLogin() == login; s.watchdog.recordProgress() {
		j := w.tracker.jobs[0]
		reply := mail.Reply{Code: 452, Status: mail.Status{4, 2, 2}, Text: "the recipient's mailbox is full"}
		if j.msg.Size <= quotaLeft { // avoid replicating a large body that the quota would then reject
			switch res, err := s.storeInMailbox(j, login); {
			case body.IsRemoteError(err):
				s.results.deferRemote(j, err)
				w.finishJob(j)
				continue
			case err != nil:
				s.deps.Log.Warn("cannot deliver to mailbox; will retry", "queue", s.queue, "id", j.msg.ID, "error", err)
				reply = mail.Reply{Code: 451, Status: mail.Status{4, 3, 0}, Text: "the recipient's mailbox is currently unavailable"}
				if mail.KindOf(err) == mail.Unavailable { // outcome unknown; continuing could duplicate more messages
					s.control.halt()
				}
			case res.ID != 0:
				reply = mail.Reply{Code: 250, Status: mail.Status{2, 0, 0}, Text: fmt.Sprintf("the domain is now hosted locally; stored as %s", res.ID)}
			default:
				quotaLeft = res.Targets[0].Quota - res.Targets[0].Usage
			}
		}
		s.results.recordAll(j, reply)
		w.finishJob(j)
	}
}

// storeInMailbox copies the message of j to the mailbox of login. Canceling the session does not interrupt it,
// because the outcome would then be unknown.
func (s *Session) storeInMailbox(j *job, login mail.Login) (spool.EnqueueResult, error) {
	m := j.msg
	m.To = j.to
	c := spool.Enqueue{Envelope: m.Envelope(), Size: m.Size}
	c.Targets, c.Envelope.To = []spool.Target{{Queue: spool.MailboxQueue(login), To: c.Envelope.To}}, nil
	data, err := s.deps.State.Open(&m)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	defer data.Close()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.control.ctx), reportRetryBudget)
	defer cancel()
	return s.deps.Mailboxes.Enqueue(ctx, c, data)
}
