package notice

import (
	"cmp"
	"fmt"
	"slices"

	"bsmtpd/account/inbox"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// InboxLinks composes the notice that tells an account's owner of emergency inbox links that someone else has created.
// It names their addresses, and contains no link. It also returns the recipients who can read the notice while the
// account's server is down.
func (c *PortalComposer) InboxLinks(router Router, links *inbox.Create) (spool.Enqueue, []byte, []mail.Address, error) {
	rcpts := router.Owners(links.Login)
	waitsForServer := func(t spool.Target) bool { return t.Queue == spool.AccountQueue(links.Login) }
	notified := targetAddresses(slices.DeleteFunc(slices.Clone(rcpts.To), waitsForServer))
	if len(rcpts.To) == 0 { // the account has a mailbox even if no address routes to it
		rcpts.To = mailboxTarget(links.Login, c.Hostname)
	}
	locale, now := rcpts.locale(), c.Now()
	text := &mailgen.Text{
		Catalog: catalogs[locale], Host: c.Hostname, Account: string(links.Login),
		Placeholders: []string{"{until}", mailgen.DisplayTime(now.Add(links.Lifetime))},
	}
	subject, err := text.Sentence("subject-inbox-links")
	err = cmp.Or(err, text.Add(0, "inbox-links-intro"))
	text.BlankLine()
	for _, item := range links.Items {
		text.Paragraph(4, mailgen.Printable(string(item.Address), true))
	}
	text.BlankLine()
	if err = cmp.Or(err, text.Add(0, "inbox-links-revoke")); err != nil {
		return spool.Enqueue{}, nil, nil, err
	}
	body := buildMessage(text, locale, rcpts, subject, fmt.Sprintf("<inbox.%s@%s>", mail.ID(now), c.Hostname), now)
	return enqueueCommand(rcpts, body), body, notified, nil
}
