package notice

import (
	"context"
	"fmt"
	"slices"

	"bsmtpd/account/relay"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
)

// AbuseNotifier notifies the operator and the customer when a customer's server is suspected of sending spam, or
// sends a burst.
type AbuseNotifier struct {
	Base
	// Recipients returns the operator and the account's contact.
	Recipients func(operator mail.Address, login mail.Login) Recipients
	// Commit queues the notice and records it as sent. It returns mail.NotFound if it was already sent or no longer
	// applies.
	Commit CommitFunc[*relay.Reputation]
	// CommitBurst is like Commit, for a burst alarm.
	CommitBurst CommitFunc[*relay.BurstAlarm]
	// CommitSpam is like Commit, for a step of a spam run.
	CommitSpam CommitFunc[relay.SpamRunStep]
}

// Send queues one notice about the server's current reputation.
func (a *AbuseNotifier) Send(ctx context.Context, rep *relay.Reputation) {
	log := a.Log.With("server", rep.Client.String())
	rcpts := a.Recipients(a.Operator(), rep.Client.Login)
	switch id, ok := a.Commit.send(ctx, log, "spam notification", rep, composeAbuse(a.newDraft(rcpts), rep)); {
	case !ok:
	case len(rcpts.To) == 0:
		log.Warn("customer server suspected of sending spam, but the notification has no recipient; "+
			"check that smtpd.postmaster is deliverable and set a contact address for the account", "status", rep.Status.String())
	default:
		log.Info("customer server suspected of sending spam; notification queued", "status", rep.Status.String(), "letter", id, "recipients", targetAddresses(rcpts.To))
	}
}

// composeAbuse returns the abuse notice.
func composeAbuse(d *draft, rep *relay.Reputation) *draft {
	d.Set("account", rep.Client.String())
	d.setTime("arrived", rep.Since)
	d.Section("abuse-intro")
	for _, ev := range slices.Backward(rep.Evidence) {
		d.Quote(fmt.Sprintf("%s (%d, %s)", d.Sentence("offence-"+ev.Kind.Label()), ev.Count, mailgen.DisplayTime(ev.At)))
		d.Paragraph(8, mailgen.Printable(ev.CustomerDetail(), true))
	}
	d.Sections("abuse-"+rep.Status.String(), "abuse-do", "abuse-once")
	return d.finish(rep.Status.String(), "server.%d", rep.Since)
}
