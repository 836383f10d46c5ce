package cluster

import (
	"context"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/events"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Most commands are proposed through package command. A command has a method of its own only if it needs more,
// such as a body, a retry or a fallback for older members. Each method returns after the command was committed
// and applied on this node.

// ProposeCommand implements command.Proposer.
func (n *proposer) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	return propose[any](ctx, n, req.Command(), nil)
}

// Login applies a login event, by the older rules while a member knows no others.
func (n *proposer) Login(ctx context.Context, e directory.Event) (directory.EventResult, error) {
	if timed := e.Timed(); n.allSupport(timed) {
		return propose[directory.EventResult](ctx, n, timed, nil)
	}
	return propose[directory.EventResult](ctx, n, e, nil)
}

// RemoveAccount removes an account that holds no mail and no domains. While there are older members
// its usage leaves with it.
func (n *proposer) RemoveAccount(ctx context.Context, c directory.RemoveAccount) error {
	c.KeepUsage = true
	c.KeepUsage = n.allSupport(c)
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// RecordRefusals writes refused attempts into the history. While there are older members nobody does.
func (n *proposer) RecordRefusals(ctx context.Context, c history.RecordRefusals) error {
	if !n.allSupport(c) {
		c = c.InboundOnly()
	}
	if len(c.Attempts) == 0 || !n.allSupport(c) {
		return nil
	}
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// ExpireRelay deletes what is kept of customers' outgoing mail and past its life. While there are older
// members it stays.
func (n *proposer) ExpireRelay(ctx context.Context, c relay.Expire) (int, error) {
	if !n.allSupport(c) {
		return 0, nil
	}
	return propose[int](ctx, n, c, nil)
}

// SendAbuseNotice queues a letter about a server that is trusted less.
func (n *proposer) SendAbuseNotice(ctx context.Context, c machine.SendAbuseNotice, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// ExpireDomains destroys the retained data of all domains whose retention has ended.
// It proposes nothing if there are none.
func (n *proposer) ExpireDomains(ctx context.Context) error {
	for n.CheckDomainRetention() == nil {
		due, err := directory.Reader{R: n.db}.ExpiredDomains(n.Now(), 1)
		if err != nil || len(due) == 0 {
			return err
		}
		if purged, err := propose[int](ctx, n, directory.ExpireDomains{}, nil); err != nil || purged < directory.MaxExpiredDomains {
			return err
		}
	}
	return nil
}

// RecordListings notes which block lists have a customer's server, and tells him the first time.
// mail.NotFound: it is known.
func (n *proposer) RecordListings(ctx context.Context, c relay.RecordListings, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	cmd := machine.RecordListings{Update: c, Notice: notice}
	if !n.allSupport(cmd) {
		return spool.EnqueueResult{}, mail.Fail(mail.NotFound, "an older member does not support registered servers")
	}
	return propose[spool.EnqueueResult](ctx, n, cmd, body)
}

// RecordSPFStatus notes whether a domain's record lets this server send, and tells the customer the
// first time that it does not. mail.NotFound: it is known.
func (n *proposer) RecordSPFStatus(ctx context.Context, c relay.RecordSPFStatus, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	cmd := machine.RecordSPFStatus{Update: c, Notice: notice}
	if !n.allSupport(cmd) {
		return spool.EnqueueResult{}, mail.Fail(mail.NotFound, "an older member does not support SPF notifications")
	}
	return propose[spool.EnqueueResult](ctx, n, cmd, body)
}

// ChangePort25 proposes a port 25 command.
func (n *proposer) ChangePort25(ctx context.Context, c port25.Command) (port25.Result, error) {
	return propose[port25.Result](ctx, n, c, nil)
}

// SendPort25Notice queues a letter that a dossier owes. mail.NotFound: it was written before.
func (n *proposer) SendPort25Notice(ctx context.Context, c port25.MarkNotified, notice spool.Enqueue, body []byte) error {
	_, err := propose[spool.EnqueueResult](ctx, n, machine.SendPort25Notice{Mark: c, Notice: notice}, body)
	return err
}

// ChangeEvents proposes a command about feeds and webhooks.
func (n *proposer) ChangeEvents(ctx context.Context, c events.Command) (events.Result, error) {
	return propose[events.Result](ctx, n, c, nil)
}

// SendWebhookNotice queues the letter about a webhook that gets no calls any more. mail.NotFound: it was written before.
func (n *proposer) SendWebhookNotice(ctx context.Context, c events.MarkNotified, notice spool.Enqueue, body []byte) error {
	_, err := propose[spool.EnqueueResult](ctx, n, machine.SendWebhookNotice{Mark: c, Notice: notice}, body)
	return err
}

// Commands about who may look at the pages, and who is logged in.

// StartSession begins a session.
func (n *proposer) StartSession(ctx context.Context, c users.StartSession) error {
	if !n.allSupport(c) {
		c = c.WithoutCredential()
	}
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// SendLoginLink queues a letter with a link by which somebody can log in.
func (n *proposer) SendLoginLink(ctx context.Context, c machine.SendLoginLink, body []byte) (spool.EnqueueResult, error) {
	if !n.allSupport(c) {
		c.Start = c.Start.WithoutCredential()
	}
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// PlaceOrder changes an account for a price.
func (n *proposer) PlaceOrder(ctx context.Context, c machine.PlaceOrder, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// ExpireSessions removes sessions that have ended. While there are older members there are none.
func (n *proposer) ExpireSessions(ctx context.Context, c users.Expire) (int, error) {
	if !n.allSupport(c) {
		return 0, nil
	}
	return propose[int](ctx, n, c, nil)
}

// Commands about addresses from which customers will get their mail.

// SendAnnouncement tells the next customer. mail.NotFound: he was told, or need not be any more.
func (n *proposer) SendAnnouncement(ctx context.Context, c directory.AdvanceAnnouncement, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	cmd := machine.SendAnnouncement{Advance: c, Notice: notice}
	if !n.allSupport(cmd) {
		return spool.EnqueueResult{}, mail.Fail(mail.NotFound, "an older member does not support announcements")
	}
	return propose[spool.EnqueueResult](ctx, n, cmd, body)
}

// ExpireAnnouncements removes announcements whose day is long past. While there are older members they stay.
func (n *proposer) ExpireAnnouncements(ctx context.Context) (int, error) {
	c := directory.ExpireAnnouncements{}
	if !n.allSupport(c) {
		return 0, nil
	}
	return propose[int](ctx, n, c, nil)
}

// Commands about the DNS of customers' domains.

// RecordDNSCheck notes what a look has found, and queues the letter about it. mail.Conflict: the row has changed.
func (n *proposer) RecordDNSCheck(ctx context.Context, c findings.Update, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, machine.RecordDNSCheck{Update: c, Notice: notice}, body)
}

// RemoveWatchedDomain removes a domain, and its owner will hear of it; not while there are older members.
func (n *proposer) RemoveWatchedDomain(ctx context.Context, c directory.RemoveDomain) error {
	cmd := machine.RemoveWatchedDomain{Remove: c}
	if !n.allSupport(cmd) {
		return command.Do(ctx, n, c)
	}
	_, err := propose[machine.None](ctx, n, cmd, nil)
	return err
}
