// Package notice composes and sends the mail that the server generates, other than DSNs.
//
// Most kinds of notice have their own type: QuotaNotifier, Digester (quarantine digests), ProblemNotifier (delivery
// alerts), OutageNotifier, AbuseNotifier, DeliverabilityNotifier, Port25Notifier, WebhookNotifier and Announcer (new
// source IPs). Composer composes the notices that its callers queue themselves. Router chooses the Recipients and their
// queues.
package notice

import (
	"cmp"
	"context"
	_ "embed"
	"log/slog"
	"slices"
	"time"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const crlf = "\r\n"

// pollInterval is the time between checks for notices that are due.
const pollInterval = time.Minute

//go:embed en.txt
var english string

//go:embed nl.txt
var dutch string

// catalogs holds the notice texts for each language.
var catalogs = mailgen.Catalogs(english, dutch)

// Recipients holds the addresses and queues that a notice is sent to, and its language.
type Recipients struct {
	To     []spool.Target // empty if there is no deliverable address
	Locale mailgen.Locale

	via           []mail.Address // the forwarded addresses that lead to To
	omitsPreviews bool           // To includes a postmaster, whom the customer has not chosen as their contact
}

// targetAddresses returns the addresses that a notice is sent to. It does not reveal the targets of forwards.
func targetAddresses(to []spool.Target) (addrs []mail.Address) {
	for _, t := range to {
		for _, r := range t.To {
			_, original, _ := mail.SplitORCPT(r.Original)
			a := cmp.Or(mail.Address(original), r.Address)
			if !slices.Contains(addrs, a) {
				addrs = append(addrs, a)
			}
		}
	}
	return addrs
}

// CommitFunc commits a command, and atomically queues the notice that reports it, unless that has no targets.
type CommitFunc[C any] func(ctx context.Context, c C, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error)

// send commits c with the notice d, which what names in the log. It logs any failure, after which the notice is still
// due. id is that of the queued notice, or 0 if none was queued.
func (commit CommitFunc[C]) send(ctx context.Context, log *slog.Logger, what string, c C, d *draft) (id mail.ID, isCommitted bool) {
	notice, body, err := d.encode()
	if err != nil {
		log.Error("cannot compose "+what+"; please report this bug", "error", err)
		return 0, false
	}
	res, err := commit(ctx, c, notice, body)
	if err != nil && mail.KindOf(err) != mail.NotFound { // otherwise another node has sent it, or it no longer applies
		log.Warn("cannot queue "+what+"; will retry", "error", err)
	}
	return res.ID, err == nil
}

// do commits c with the notice d. A notice that cannot be composed is omitted, so that it does not block c.
func (commit CommitFunc[C]) do(ctx context.Context, log *slog.Logger, c C, d *draft) error {
	notice, body, err := d.encode()
	if err != nil {
		log.Error("cannot compose a notification; please report this bug", "error", err)
	}
	_, err = commit(ctx, c, notice, body)
	return err
}

// Base holds the dependencies that all notifiers and the Composer share.
type Base struct {
	Hostname  string
	Now       func() mail.Time
	Router    Router
	Operator  func() mail.Address // returns smtpd.postmaster, or "" if it is not set
	PortalURL func() string       // returns "" if there is no portal
	IsLeader  func() bool         // only the leader polls for notices that are due
	Log       *slog.Logger
}

// Composer composes the notices that its callers queue with their own commands. Its methods return the enqueue
// command and the complete message, which are empty if there are no recipients.
type Composer struct{ Base }

// ownersOrMailbox returns Router.Owners, or else the account's mailbox.
func (b Base) ownersOrMailbox(login mail.Login) Recipients {
	return b.Router.Owners(login).orMailbox(login, b.Hostname)
}

// provider returns the operator as the recipient of a notice, which is in English.
func (b Base) provider() Recipients {
	return b.Router.ForQueue(b.Operator(), spool.QuarantineQueue(""))
}

// pollAsLeader calls poll every pollInterval while this node is the leader, until ctx is done.
func (b Base) pollAsLeader(ctx context.Context, poll func(context.Context)) error {
	for host.Sleep(ctx, pollInterval) == nil {
		if b.IsLeader() {
			poll(ctx)
		}
	}
	return nil
}
