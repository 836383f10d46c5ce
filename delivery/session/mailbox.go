package session

import (
	"context"
	"fmt"
	"math"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Mail may wait for a domain in the world while that moves here and becomes a box. In DNS its server is this one then,
// and it has no other: the mail goes into its account's mailbox. That is two commands, as a push is a reply and a
// command: after a crash between them, or when the answer to the first is lost, the message is there twice.

// mailboxLogin is the account whose mailbox gets the mail of the session's queue; empty: it is for a server.
func (s *Session) mailboxLogin() mail.Login {
	if !s.queue.IsOutbound() {
		return ""
	}
	d, err := s.deps.Directory.Domain(s.queue.Domain())
	if err != nil || d == nil || d.IsPushed() { // moved meets the error again
		return ""
	}
	s.feedback.hosted = true
	return d.Login
}

// deliverToMailbox puts what the feed gives into a mailbox. It answers as a server would, and never with a refusal for good: a
// full mailbox may have room tomorrow.
func (w *worker) deliverToMailbox(login mail.Login) {
	s, quotaLeft := w.s, int64(math.MaxInt64)
	for s.status.startTimer(s.cfg.SessionLimit, &s.control); w.awaitJob() && s.mailboxLogin() == login; s.watchdog.recordProgress() {
		j := w.tracker.jobs[0]
		reply := mail.Reply{Code: 452, Status: mail.Status{4, 2, 2}, Text: "the recipient's mailbox is full"}
		if j.msg.Size <= quotaLeft { // a large text goes through the log before it is refused
			switch res, err := s.storeInMailbox(j, login); {
			case err != nil:
				s.deps.Log.Warn("cannot deliver to mailbox; will retry", "queue", s.queue, "id", j.msg.ID, "error", err)
				reply = mail.Reply{Code: 451, Status: mail.Status{4, 3, 0}, Text: "the recipient's mailbox is currently unavailable"}
				if mail.KindOf(err) == mail.Unavailable { // it may be there all the same, and so might the next ones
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

// storeInMailbox is not broken off: nobody would know whether it has happened.
func (s *Session) storeInMailbox(j *job, login mail.Login) (spool.EnqueueResult, error) {
	m := j.msg
	m.To = j.to
	c := spool.Enqueue{Envelope: m.Envelope(), Size: m.Size}
	c.Targets, c.Envelope.To = []spool.Target{{Queue: spool.MailboxQueue(login), To: c.Envelope.To}}, nil
	body, err := s.deps.State.Open(&m)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	defer body.Close()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.control.ctx), reportRetryBudget)
	defer cancel()
	return s.deps.Mailboxes.Enqueue(ctx, c, body)
}
