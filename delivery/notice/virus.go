package notice

import (
	"cmp"
	"fmt"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Virus composes the notice that m is held, because a rescan has found a virus in it. It quotes nothing from the message
// but its envelope. isLast adds that further viruses are not reported today.
func (c Composer) Virus(m *spool.Message, virus string, isLast bool) (spool.Enqueue, []byte, error) {
	login := m.Queue.Login()
	rcpts := c.Router.Owners(login)
	isOutsideMailbox := func(t spool.Target) bool { return t.Queue != spool.MailboxQueue(login) }
	if !slices.ContainsFunc(rcpts.To, isOutsideMailbox) { // a customer with their own server may never read that mailbox
		_ = c.Router.add(&rcpts, mail.Address("postmaster@"+m.To[0].Address.Domain()), func(q spool.QueueName) bool { return q != m.Queue })
	}
	recipients := string(m.To[0].Address)
	if len(m.To) > 1 {
		recipients += fmt.Sprintf(" (+%d)", len(m.To)-1)
	}
	d := c.newDraft(rcpts.orMailbox(login, c.Hostname))
	d.Set("id", m.ID.String())
	d.Set("virus", virus)
	d.Set("sender", cmp.Or(string(m.From), "<>"))
	d.Set("recipients", recipients)
	d.setTime("arrived", m.Arrived)
	d.Sections("virus-held", "virus-do")
	if isLast {
		d.Section("virus-last")
	}
	return d.finish("virus", "virus.%s", m.ID).encode()
}
