package notice

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxSpamListBytes keeps the list of expired spam within one command, however it is encoded.
const maxSpamListBytes = spool.ChunkBytes / 4

// ReportSpamRun queues the notice that a sender's spam is being held, for lifetime.
func (a *AbuseNotifier) ReportSpamRun(ctx context.Context, run *relay.SpamRun, lifetime time.Duration) {
	log := a.Log.With("server", run.Client.String())
	rcpts := a.Router.ForSender(run.Client.Login, false)
	a.addPostmaster(&rcpts)
	d := a.newSpamDraft(rcpts, run.Client)
	d.setTime("arrived", run.Since)
	d.setTime("until", run.Since.Add(lifetime))
	d.Sections("spam-held-intro", "spam-held-wanted", "burst-do")
	step := relay.SpamRunStep{Client: run.Client, Reported: run.Since}
	if id, ok := a.CommitSpam.send(ctx, log, "spam notification", step, d.finish("spam-held", "spam-held.%d", run.Since)); ok {
		log.Warn("customer is sending spam, which is held; notification queued", "letter", id, "recipients", targetAddresses(d.To))
	}
}

// ListExpiredSpam queues the notice that a sender's held spam goes to the trash. The notice replaces the DSNs, whose
// recipients a spammer chooses. It quotes no content, for which it could itself be filed as spam. The postmaster gets
// the notice for the zero Client.
func (a *AbuseNotifier) ListExpiredSpam(ctx context.Context, c relay.Client, expired *spool.ExpiredSpam) (isRecorded bool) {
	var rcpts Recipients
	if c.Login == "" {
		a.addPostmaster(&rcpts)
	} else {
		rcpts = a.Router.ForSender(c.Login, true)
	}
	d := a.newSpamDraft(rcpts, c)
	d.Set("count", strconv.Itoa(expired.Recipients))
	d.Sections("spam-expired-intro", "spam-expired-list")
	d.BlankLine()
	slices.SortStableFunc(expired.Listed, func(a, b spool.ExpiredRecipient) int { return cmp.Compare(a.ID, b.ID) })
	unlisted := expired.Recipients
	for _, r := range expired.Listed {
		if d.Body.Len() > maxSpamListBytes {
			break
		}
		d.Line(fmt.Sprintf("%s  %s  %s", mailgen.DisplayTime(r.Arrived), r.ID, mailgen.Printable(string(r.To), true)))
		unlisted--
	}
	if unlisted > 0 {
		d.Line(fmt.Sprintf("(+%d)", unlisted))
	}
	step := relay.SpamRunStep{Client: c, Listed: expired.Until}
	_, ok := a.CommitSpam.send(ctx, a.Log.With("server", c.String()), "list of expired spam", step, d.finish("spam-expired", "spam-expired.%d", expired.Until))
	return ok
}

// ClearSpamRun records that a sender had no held spam at the given time. There is no notice.
func (a *AbuseNotifier) ClearSpamRun(ctx context.Context, c relay.Client, at mail.Time) {
	a.CommitSpam.send(ctx, a.Log.With("server", c.String()), "the end of a spam run", relay.SpamRunStep{Client: c, Cleared: at}, a.newDraft(Recipients{}))
}

// addPostmaster adds the operator to rcpts, or else the postmaster's mailbox.
func (a *AbuseNotifier) addPostmaster(rcpts *Recipients) {
	_ = a.Router.add(rcpts, cmp.Or(a.Operator(), mail.Address("postmaster@"+a.Hostname)), nil) // the status still names the sender
}

// newSpamDraft starts a notice about a sender. It names a mailbox user by their address.
func (a *AbuseNotifier) newSpamDraft(rcpts Recipients, c relay.Client) *draft {
	name := "a former account"
	if c.Login != "" {
		name = c.String()
		rcpts = rcpts.orMailbox(c.Login, a.Hostname)
	}
	if acct, _ := a.Router.Directory.Account(c.Login); acct != nil && acct.IsMailbox() {
		name = cmp.Or(string(acct.PrimaryAddress()), name)
	}
	d := a.newDraft(rcpts)
	d.Set("account", name)
	return d
}
