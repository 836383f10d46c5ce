package cluster

import (
	"cmp"
	"context"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/events"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/command"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Most commands are proposed through package command. A command has a method of its own only if it needs more, such
// as a body or a retry. Each method returns after the command was committed and applied on this node.

// ProposeCommand implements command.Proposer.
func (n *proposer) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	return propose[any](ctx, n, req.Command(), nil)
}

// RemoveAccount repeats c until the account or user mailbox is gone. Its usage records are kept.
func (n *proposer) RemoveAccount(ctx context.Context, c directory.RemoveAccount) error {
	c.KeepUsage = true
	dir := directory.Reader{R: n.db}
	for {
		before, _ := dir.StoredAccount(c.Login) // the command reports an error
		if _, err := propose[machine.None](ctx, n, c, nil); err != nil {
			return err
		}
		if after, err := dir.StoredAccount(c.Login); after == nil || before != nil && after.Created != before.Created {
			return err
		}
	}
}

// maxExpiredMailboxes is the number of user mailboxes that one call of ExpireMailboxes purges.
const maxExpiredMailboxes = 500

// ExpireMailboxes purges the user mailboxes that were removed at least retention ago.
func (n *proposer) ExpireMailboxes(ctx context.Context, retention time.Duration) error {
	cutoff := n.Now().Add(-retention)
	due, err := directory.Reader{R: n.db}.MailboxesRemovedUntil(cutoff, maxExpiredMailboxes)
	for i := 0; i < len(due) && ctx.Err() == nil; i++ {
		err = cmp.Or(err, n.RemoveAccount(ctx, directory.RemoveAccount{Login: due[i], By: machine.RetentionActor, Purge: true, Cutoff: cutoff}))
	}
	return err
}

// RecordRefusals records rejected SMTP transactions in the history.
func (n *proposer) RecordRefusals(ctx context.Context, c history.RecordRefusals) error {
	if len(c.Attempts) == 0 {
		return nil
	}
	_, err := propose[machine.None](ctx, n, c.Traced(), nil)
	return err
}

// ExpireRelay deletes expired records about customers' outbound mail.
func (n *proposer) ExpireRelay(ctx context.Context, c relay.Expire) (int, error) {
	return propose[int](ctx, n, c)
}

// SendAbuseNotice queues a notice about a customer's server whose reputation has dropped.
func (n *proposer) SendAbuseNotice(ctx context.Context, c machine.SendAbuseNotice, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// SendBurstAlarm queues the notice for a pending burst alarm.
func (n *proposer) SendBurstAlarm(ctx context.Context, alarm *relay.BurstAlarm, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, machine.SendBurstAlarm{Client: alarm.Client, At: alarm.At, Notice: notice}, body)
}

// AdvanceSpamRun records a step of a spam run, and queues its notice.
func (n *proposer) AdvanceSpamRun(ctx context.Context, step relay.SpamRunStep, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, machine.AdvanceSpamRun{Step: step, Notice: notice}, body)
}

// ExpireDomains destroys the retained data of all domains whose retention has ended.
// It proposes nothing if there are none.
func (n *proposer) ExpireDomains(ctx context.Context) error {
	for {
		due, err := directory.Reader{R: n.db}.ExpiredDomains(n.Now(), 1)
		if err != nil || len(due) == 0 {
			return err
		}
		if purged, err := propose[int](ctx, n, directory.ExpireDomains{}, nil); err != nil || purged < directory.MaxExpiredDomains {
			return err
		}
	}
}

// RecordListings records which DNSBLs list a customer's server, and notifies the customer the first time. It
// returns mail.NotFound if the listings are already recorded.
func (n *proposer) RecordListings(ctx context.Context, c relay.RecordListings, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, machine.RecordListings{Update: c, Notice: notice}, body)
}

// RecordSPFStatus records whether a domain's SPF record authorizes this server, and notifies the customer the first
// time that it does not. It returns mail.NotFound if the status is already recorded.
func (n *proposer) RecordSPFStatus(ctx context.Context, c relay.RecordSPFStatus, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, machine.RecordSPFStatus{Update: c, Notice: notice}, body)
}

// ChangePort25 proposes a port 25 command.
func (n *proposer) ChangePort25(ctx context.Context, c port25.Command) (port25.Result, error) {
	return propose[port25.Result](ctx, n, c, nil)
}

// SendPort25Notice queues a pending notice of an account's port 25 record. It returns mail.NotFound if the notice
// was already sent.
func (n *proposer) SendPort25Notice(ctx context.Context, c port25.MarkNotified, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, machine.SendPort25Notice{Mark: c, Notice: notice}, body)
}

// ChangeEvents proposes a command for event feeds and webhooks.
func (n *proposer) ChangeEvents(ctx context.Context, c events.Command) (events.Result, error) {
	return propose[events.Result](ctx, n, c, nil)
}

// SendWebhookNotice queues the notice that a webhook has been disabled. It returns mail.NotFound if the notice was
// already sent.
func (n *proposer) SendWebhookNotice(ctx context.Context, c events.MarkNotified, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, machine.SendWebhookNotice{Mark: c, Notice: notice}, body)
}

// Commands for portal users and their sessions.

// StartSession starts a portal session.
func (n *proposer) StartSession(ctx context.Context, c users.StartSession) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// SendLoginLink queues a message with a portal login link.
func (n *proposer) SendLoginLink(ctx context.Context, c machine.SendLoginLink, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// CreateInboxLinks creates emergency inbox links, and queues the notice about them.
func (n *proposer) CreateInboxLinks(ctx context.Context, c machine.CreateInboxLinks, body []byte) error {
	_, err := propose[spool.EnqueueResult](ctx, n, c, body)
	return err
}

// AddServer adds a customer's sending server, or stores a request for it.
func (n *proposer) AddServer(ctx context.Context, c machine.AddServer, body []byte) error {
	_, err := propose[spool.EnqueueResult](ctx, n, c, body)
	return err
}

// VerifyServer registers an address that has sent its one-time code.
func (n *proposer) VerifyServer(ctx context.Context, c machine.VerifyServer, body []byte) error {
	_, err := propose[spool.EnqueueResult](ctx, n, c, body)
	return err
}

// DecideServer approves or refuses a request for a sending server.
func (n *proposer) DecideServer(ctx context.Context, c machine.DecideServer, body []byte) error {
	_, err := propose[spool.EnqueueResult](ctx, n, c, body)
	return err
}

// PlaceOrder applies a paid change to an account.
func (n *proposer) PlaceOrder(ctx context.Context, c machine.PlaceOrder, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// ExpireSessions deletes expired portal sessions.
func (n *proposer) ExpireSessions(ctx context.Context, c users.Expire) (int, error) {
	return propose[int](ctx, n, c)
}

// Commands that announce new source IP addresses to customers.

// SendAnnouncement queues an announcement for the next customer. It returns mail.NotFound if that customer was
// already notified or no longer needs to be.
func (n *proposer) SendAnnouncement(ctx context.Context, c directory.AdvanceAnnouncement, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, machine.SendAnnouncement{Advance: c, Notice: notice}, body)
}

// ExpireAnnouncements deletes announcements whose date is long past.
func (n *proposer) ExpireAnnouncements(ctx context.Context) (int, error) {
	return propose[int](ctx, n, directory.ExpireAnnouncements{})
}

// Commands for the DNS checks of customers' domains.

// RecordDNSCheck records the findings of a DNS check and queues the notice about them. It returns mail.Conflict if
// the domain's findings record has changed meanwhile.
func (n *proposer) RecordDNSCheck(ctx context.Context, c findings.Update, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, machine.RecordDNSCheck{Update: c, Notice: notice}, body)
}

// RemoveWatchedDomain removes a domain and schedules a notice to its owner.
func (n *proposer) RemoveWatchedDomain(ctx context.Context, c directory.RemoveDomain) error {
	_, err := propose[machine.None](ctx, n, machine.RemoveWatchedDomain{Remove: c}, nil)
	return err
}
