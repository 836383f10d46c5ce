package session

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// Queued mail is moved to a mailbox if its recipient has since been given one, has lost its route in a mailbox domain,
// or is in a remote domain that has become a mailbox domain here. The move takes two commands: one stores the copy and
// one settles the original. As with an SMTP push, a crash between the two steps or a lost response to the first causes
// a duplicate.

// deliverToMailbox stores the feeder's jobs in their recipients' mailboxes, and records a synthetic SMTP reply for
// each. Failures are always temporary, because a full mailbox may have space later. If a recipient no longer has a
// mailbox, the remaining jobs are left to the next session.
func (w *worker) deliverToMailbox() {
	s, quotaLeft := w.s, map[mail.Login]int64{}
	for s.status.startTimer(s.cfg.SessionLimit, s.control); w.awaitJob(); s.watchdog.recordProgress() {
		j := w.tracker.jobs[0]
		byHolder := map[mail.Login][]spool.Recipient{}
		for _, r := range j.to {
			dest, err := s.deps.Directory.Lookup(r.Address)
			if err != nil || !dest.InMailbox() || dest.Account == nil || s.queue.IsAccount() && dest.Account.Login != s.queue.Login() {
				return
			}
			byHolder[dest.Holder().Login] = append(byHolder[dest.Holder().Login], r)
		}
		for _, login := range slices.Sorted(maps.Keys(byHolder)) {
			s.moveToMailbox(&job{msg: j.msg, to: byHolder[login]}, login, quotaLeft)
		}
		w.finishJob(j)
	}
}

// moveToMailbox stores j in the mailbox of login and records the result. quotaLeft holds the free space of the
// mailboxes that have refused a message, which avoids replicating a large body that the quota would then reject.
func (s *Session) moveToMailbox(j *job, login mail.Login, quotaLeft map[mail.Login]int64) {
	reply := mail.Reply{Code: 452, Status: mail.Status{4, 2, 2}, Text: "the recipient's mailbox is full"}
	if left, isKnown := quotaLeft[login]; !isKnown || j.msg.Size <= left {
		switch res, err := s.storeInMailbox(j, login); {
		case body.IsRemoteError(err):
			s.results.deferRemote(j, err)
			return
		case err != nil:
			s.deps.Log.Warn("cannot deliver to mailbox; will retry", "queue", s.queue, "id", j.msg.ID, "error", err)
			reply = mail.Reply{Code: 451, Status: mail.Status{4, 3, 0}, Text: "the recipient's mailbox is currently unavailable"}
			if mail.KindOf(err) == mail.Unavailable { // outcome unknown; continuing could duplicate more messages
				s.control.halt()
			}
		case res.ID != 0 && s.queue.IsOutbound():
			reply = mail.Reply{Code: 250, Status: mail.Status{2, 0, 0}, Text: fmt.Sprintf("the domain is now hosted locally; stored as %s", res.ID)}
		case res.ID != 0:
			reply = mail.Reply{Code: 250, Status: mail.Status{2, 0, 0}, Text: fmt.Sprintf("the address now leads to a mailbox; stored as %s", res.ID)}
		default:
			quotaLeft[login] = res.Targets[0].Quota - res.Targets[0].Usage
		}
	}
	s.results.recordAll(j, reply)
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
