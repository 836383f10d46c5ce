package delivery

import (
	"context"
	"fmt"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Mail may wait for a domain in the world while that moves here and becomes a box. In DNS its server is this one then,
// and it has no other: the mail goes into its account's mailbox. That is two commands, as a push is a reply and a
// command: after a crash between them the message is there twice.

// box is the account whose mailbox gets the mail of the session's queue; empty: it is for a server.
func (s *session) box() mail.Login {
	if !s.queue.IsOut() {
		return ""
	}
	d, err := s.dir.Domain(s.queue.Domain())
	if err != nil || d == nil || d.Pushed() { // moved meets the error again
		return ""
	}
	s.ours = true
	return d.Login
}

// keep puts what the feed gives into a mailbox.
func (l *lane) keep(login mail.Login) {
	for l.ready() {
		j := l.led.jobs[0]
		l.s.answerAll(j, l.s.store(j, login))
		l.close(j)
	}
}

// store answers as a server would, and never with a refusal for good: a full mailbox may have room tomorrow.
func (s *session) store(j *job, login mail.Login) mail.Reply {
	m := j.msg
	m.To = j.to
	c := spool.Enqueue{Envelope: m.Envelope(), Size: m.Size}
	c.Targets, c.Envelope.To = []spool.Target{{Queue: spool.MailboxQueue(login), To: c.Envelope.To}}, nil
	var kept spool.Enqueued
	body, err := s.rows.Open(&m)
	if err == nil {
		defer body.Close()
		ctx, cancel := context.WithTimeout(s.ctx, reportPatience)
		defer cancel()
		kept, err = s.boxes.Enqueue(ctx, c, body)
	}
	switch {
	case err != nil:
		s.log.Warn("mail for a box could not be put there; it is tried again", "queue", s.queue, "id", m.ID, "error", err)
	case kept.ID != 0:
		return mail.Reply{Code: 250, Status: mail.Status{2, 0, 0}, Text: fmt.Sprintf("the domain is a box here now; kept as %s", kept.ID)}
	case kept.Targets[0].Refusal == spool.OverQuota:
		return mail.Reply{Code: 452, Status: mail.Status{4, 2, 2}, Text: "the recipient's mailbox is full"}
	}
	return mail.Reply{Code: 451, Status: mail.Status{4, 3, 0}, Text: "the recipient's mailbox cannot take it now"}
}
