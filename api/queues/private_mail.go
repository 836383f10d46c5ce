package queues

import (
	"slices"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file hides a customer's mailbox, which holds all IMAP folders, from the customer's partner, and user mailboxes
// from their owner (doc/design/api.md).

// hidesQuarantined reports whether a message of a quarantine, or of its trash, is hidden from the caller because it has
// no pushed recipient. A partner could otherwise read the mailbox's mail by making the filter stricter.
func (s *Search) hidesQuarantined(c endpoint.Caller, m *spool.Message) bool {
	if c.Partner == "" || !m.Queue.RestoreTarget().IsQuarantine() {
		return false
	}
	dir := s.Node.Directory()
	return !slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return dir.IsPushed(r.Address) })
}

// hideMailbox leaves the mailbox out of a partner's search, and rejects a search that asks for it.
func (m *Matcher) hideMailbox(c endpoint.Caller, f *wire.Filter) error {
	namesMailbox := f.State == wire.StateMailbox || f.Folder != "" || spool.QueueName(f.Queue).IsMailbox()
	if c.Partner != "" && namesMailbox {
		return mail.Fail(mail.Denied, "partners cannot list or change the mail in a customer's mailbox; ask the customer or the provider")
	}
	m.queues = c.VisibleQueues(m.queues)
	return nil
}

// queuesOf is like queuesForState. For the provider, it adds the quarantines of the account's user mailboxes, or the
// mailboxes themselves if the filter names a folder. The owner does not get the quarantines, because a stricter filter
// would then show all of its users' mail.
func (s *Search) queuesOf(c endpoint.Caller, login mail.Login, f *wire.Filter) ([]spool.QueueName, error) {
	queues := queuesForState(login, f.State)
	userQueue := spool.QuarantineQueue
	if f.Folder != "" {
		userQueue = spool.MailboxQueue
	}
	if c.Account != "" || !slices.Contains(queues, userQueue(login)) {
		return queues, nil
	}
	mailboxes, err := s.Node.Directory().MailboxLogins(login)
	for _, mailbox := range mailboxes {
		queues = append(queues, userQueue(mailbox))
	}
	slices.Sort(queues)
	return queues, err
}
