package notice

import (
	"cmp"
	"fmt"
	"slices"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// VirusComposer composes the notice that a waiting message is held, because a rescan has found a virus in it.
type VirusComposer struct {
	Hostname string
	Router   Router
	Now      func() mail.Time
}

// Compose returns the notice for the owner of m. It quotes nothing from the message but its envelope. isLast adds that
// further viruses are not reported today.
func (c VirusComposer) Compose(m *spool.Message, virus string, isLast bool) (spool.Enqueue, []byte, error) {
	login := m.Queue.Login()
	rcpts := c.Router.Owners(login)
	isOutsideMailbox := func(t spool.Target) bool { return t.Queue != spool.MailboxQueue(login) }
	if !slices.ContainsFunc(rcpts.To, isOutsideMailbox) { // a customer with their own server may never read that mailbox
		_ = c.Router.add(&rcpts, mail.Address("postmaster@"+m.To[0].Address.Domain()), func(q spool.QueueName) bool { return q != m.Queue })
	}
	if len(rcpts.To) == 0 {
		rcpts.To = mailboxTarget(login, c.Hostname)
	}
	recipients := string(m.To[0].Address)
	if len(m.To) > 1 {
		recipients += fmt.Sprintf(" (+%d)", len(m.To)-1)
	}
	locale := rcpts.locale()
	text := &mailgen.Text{Catalog: catalogs[locale], Host: c.Hostname, ID: m.ID.String(), Arrived: mailgen.DisplayTime(m.Arrived)}
	text.Placeholders = []string{
		"{virus}", mailgen.Printable(virus, true),
		"{sender}", mailgen.Printable(cmp.Or(string(m.From), "<>"), true),
		"{recipients}", mailgen.Printable(recipients, true),
	}
	subject, err := text.Sentence("subject-virus")
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	paragraphs := []string{"virus-held", "virus-do"}
	if isLast {
		paragraphs = append(paragraphs, "virus-last")
	}
	for i, name := range paragraphs {
		if i > 0 {
			text.BlankLine()
		}
		if err := text.Add(0, name); err != nil {
			return spool.Enqueue{}, nil, err
		}
	}
	now := c.Now()
	body := buildMessage(text, locale, rcpts, subject, fmt.Sprintf("<virus.%s.%s@%s>", m.ID, mail.ID(now), c.Hostname), now)
	return enqueueCommand(rcpts, body), body, nil
}
