package api

import (
	"slices"

	"bsmtpd/account/events"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// This file hides a customer's mailbox, which holds all IMAP folders, from the customer's partner (doc/design/api.md).

// seesMailIn reports whether the caller may see the messages of a queue, including those in its trash.
func (c Caller) seesMailIn(q spool.QueueName) bool {
	return c.sees(q.Login()) && (c.Partner == "" || !q.RestoreTarget().IsMailbox())
}

// hidesQuarantined reports whether a message of a quarantine, or of its trash, is hidden from the caller because it has
// no pushed recipient. A partner could otherwise read the mailbox's mail by making the filter stricter.
func (s *Server) hidesQuarantined(c Caller, m *spool.Message) bool {
	if c.Partner == "" || !m.Queue.RestoreTarget().IsQuarantine() {
		return false
	}
	dir := s.deps.Node.Directory()
	return !slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return dir.IsPushed(r.Address) })
}

// visibleQueues removes the queues whose messages the caller may not see. nil, which means all queues, stays nil.
func (c Caller) visibleQueues(queues []spool.QueueName) []spool.QueueName {
	return slices.DeleteFunc(queues, func(q spool.QueueName) bool { return !c.seesMailIn(q) })
}

// hideMailbox leaves the mailbox out of a partner's search, and rejects a search that asks for it.
func (m *matcher) hideMailbox(c Caller, f *wire.Filter) error {
	if c.Partner != "" && (f.State == wire.StateMailbox || spool.QueueName(f.Queue).IsMailbox()) {
		return mail.Fail(mail.Denied, "partners cannot list or change the mail in a customer's mailbox; ask the customer or the provider")
	}
	m.queues = c.visibleQueues(m.queues)
	return nil
}

// hidesEntry reports whether a history entry is hidden from the caller because its message went into the mailbox.
// The entries of rejected and quarantined mail stay visible.
func (s *Server) hidesEntry(c Caller, e *history.Entry) bool {
	if c.Partner == "" || e.Sent || e.State == history.StateRefused || e.State == history.StateQuarantined || e.State == history.StateExpired {
		return false
	}
	return s.allInMailbox(e.To)
}

// hidesEvent is the same as hidesEntry for an event.
func (s *Server) hidesEvent(c Caller, e *events.Event) bool {
	if c.Partner == "" || e.Sent || e.Kind == events.Refused || e.Kind == events.Deferred || e.Kind == events.Quarantined {
		return false
	}
	return s.allInMailbox(e.To)
}

// allInMailbox reports whether there are recipients, and mail for each of them is stored in a mailbox instead of
// being pushed. A recipient that cannot be looked up counts as stored.
func (s *Server) allInMailbox(recipients []mail.Address) bool {
	dir := s.deps.Node.Directory()
	return len(recipients) > 0 && !slices.ContainsFunc(recipients, func(to mail.Address) bool {
		dest, err := dir.Lookup(to)
		return err == nil && !dest.InMailbox()
	})
}
