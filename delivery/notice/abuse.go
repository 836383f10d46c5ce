package notice

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"

	"bsmtpd/account/relay"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// AbuseDeps are the dependencies of an AbuseNotifier.
type AbuseDeps struct {
	Hostname string
	// Recipients returns the operator and the account's contact.
	Recipients func(operator mail.Address, login mail.Login) Recipients
	// Commit queues the notice and records it as sent. It returns mail.NotFound if it was already sent or no longer
	// applies.
	Commit func(ctx context.Context, c relay.Client, since mail.Time, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error)
	// CommitBurst is like Commit, for a burst alarm.
	CommitBurst func(ctx context.Context, alarm *relay.BurstAlarm, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error)
	Now         func() mail.Time
	Log         *slog.Logger
}

// AbuseNotifier notifies the operator and the customer when a customer's server is suspected of sending spam, or
// sends a burst.
type AbuseNotifier struct {
	deps     AbuseDeps
	operator atomic.Value // mail.Address
}

// NewAbuseNotifier returns an AbuseNotifier without an operator address.
func NewAbuseNotifier(d AbuseDeps) *AbuseNotifier {
	a := &AbuseNotifier{deps: d}
	a.SetOperator("")
	return a
}

// SetOperator sets the operator's address, or "" if there is none.
func (a *AbuseNotifier) SetOperator(to string) { a.operator.Store(mail.Address(to)) }

// Send queues one notice about the server's current reputation.
func (a *AbuseNotifier) Send(ctx context.Context, rep *relay.Reputation) {
	rcpts := a.deps.Recipients(a.operator.Load().(mail.Address), rep.Client.Login)
	var notice spool.Enqueue
	var body []byte
	if len(rcpts.To) > 0 {
		var err error
		if body, err = composeAbuse(rep, rcpts, a.deps.Hostname, a.deps.Now()); err != nil {
			a.deps.Log.Error("cannot compose spam notification; please report this bug", "server", rep.Client.String(), "error", err)
			return
		}
		notice = spool.Enqueue{Envelope: mail.Envelope{From: mail.Null}, Targets: rcpts.To, Size: int64(len(body))}
	}
	res, err := a.deps.Commit(ctx, rep.Client, rep.Since, notice, body)
	switch {
	case err != nil && mail.KindOf(err) == mail.NotFound: // already sent by another node, or no longer applies
	case err != nil:
		a.deps.Log.Warn("cannot queue spam notification; will retry", "server", rep.Client.String(), "error", err)
	case len(rcpts.To) == 0:
		a.deps.Log.Warn("customer server suspected of sending spam, but the notification has no recipient; "+
			"check that smtpd.postmaster is deliverable and set a contact address for the account", "server", rep.Client.String(), "status", rep.Status.String())
	default:
		a.deps.Log.Info("customer server suspected of sending spam; notification queued", "server", rep.Client.String(), "status", rep.Status.String(), "letter", res.ID, "recipients", targetAddresses(rcpts.To))
	}
}

// composeAbuse returns the abuse notice as a complete plain-text message.
func composeAbuse(rep *relay.Reputation, rcpts Recipients, hostname string, now mail.Time) ([]byte, error) {
	locale := rcpts.locale()
	text := &mailgen.Text{Catalog: catalogs[locale], Host: hostname, Arrived: mailgen.DisplayTime(rep.Since), Account: mailgen.Printable(rep.Client.String(), true)}
	subject, err := text.Sentence("subject-" + rep.Status.String())
	if err != nil {
		return nil, err
	}
	if err := text.Add(0, "abuse-intro"); err != nil {
		return nil, err
	}
	for _, ev := range slices.Backward(rep.Evidence) {
		desc, err := text.Sentence("offence-" + ev.Kind.Label())
		if err != nil {
			return nil, err
		}
		text.BlankLine()
		text.Paragraph(4, fmt.Sprintf("%s (%d, %s)", desc, ev.Count, mailgen.DisplayTime(ev.At)))
		if detail := mailgen.Printable(ev.CustomerDetail(), true); detail != "" {
			text.Paragraph(8, detail)
		}
	}
	for _, paragraph := range []string{"abuse-" + rep.Status.String(), "abuse-do", "abuse-once"} {
		text.BlankLine()
		if err := text.Add(0, paragraph); err != nil {
			return nil, err
		}
	}
	return buildMessage(text, locale, rcpts, subject, fmt.Sprintf("<server.%d.%s@%s>", rep.Since, mail.ID(now), hostname), now), nil
}
