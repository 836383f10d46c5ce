package notice

import (
	"slices"

	"bsmtpd/account/inbox"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// InboxLinks composes the notice that tells an account's owner of emergency inbox links that someone else has created.
// It names their addresses, and contains no link. It also returns the recipients who can read the notice while the
// account's server is down.
func (c Composer) InboxLinks(links *inbox.Create) (spool.Enqueue, []byte, []mail.Address, error) {
	rcpts := c.Router.Owners(links.Login)
	waitsForServer := func(t spool.Target) bool { return t.Queue == spool.AccountQueue(links.Login) }
	notified := targetAddresses(slices.DeleteFunc(slices.Clone(rcpts.To), waitsForServer))
	d := c.newDraft(rcpts.orMailbox(links.Login, c.Hostname))
	d.Set("account", string(links.Login))
	d.setTime("until", d.now.Add(links.Lifetime))
	d.Section("inbox-links-intro")
	var addresses []string
	for _, item := range links.Items {
		addresses = append(addresses, string(item.Address))
	}
	d.Quote(addresses...)
	d.Section("inbox-links-revoke")
	notice, body, err := d.finish("inbox-links", "inbox").encode()
	return notice, body, notified, err
}
