package notice

import (
	"context"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// announceBatchSize is the number of notices per call to Announcer.RunOnce. At one call every 30 seconds, that is
// 6,000 an hour. Receiving servers get no burst, and an operator has time to withdraw a mistaken announcement.
const announceBatchSize = 50

// Announcer notifies customers of new source IPs for their deliveries. One goroutine must call RunOnce
// periodically; most calls do nothing.
type Announcer struct {
	Base
	Directory func() directory.Reader
	// Commit atomically queues the notice and records the customer as notified. It returns mail.NotFound if the
	// customer was already notified or no longer needs to be.
	Commit CommitFunc[directory.AdvanceAnnouncement]
	Expire func(context.Context) (int, error)
	// Contact returns an account's contact as the recipient.
	Contact func(mail.Login) Recipients
}

// RunOnce sends the next batch of notices and deletes expired announcements.
func (a *Announcer) RunOnce(ctx context.Context) error {
	announcements, err := a.Directory().Announcements()
	if err != nil {
		return err
	}
	expired, remaining := false, announceBatchSize
	for i := range announcements {
		if announcements[i].IsExpired(a.Now()) {
			expired = true
			continue
		}
		for announcements[i].CompletedAt == 0 && remaining > 0 {
			if err := a.notifyNext(ctx, &announcements[i]); err != nil {
				if mail.KindOf(err) == mail.NotFound { // already sent by another leader, or withdrawn
					break
				}
				return err
			}
			remaining--
		}
	}
	if expired {
		_, err = a.Expire(ctx)
	}
	return err
}

// notifyNext notifies the next customer and advances the cursor in ann.
func (a *Announcer) notifyNext(ctx context.Context, ann *directory.Announcement) error {
	c, acct, err := a.Directory().NextAnnouncementStep(ann)
	if err != nil {
		return err
	}
	var notice spool.Enqueue
	var body []byte
	if acct != nil {
		notice, body, err = a.compose(a.Contact(acct.Login), ann).encode()
		if err != nil {
			a.Log.Error("cannot compose source IP announcement; please report this bug", "account", acct.Login, "error", err)
		}
		if len(notice.Targets) == 0 {
			c.NoContact++
		}
	}
	res, err := a.Commit(ctx, c, notice, body)
	if err != nil {
		return err
	}
	if ann.Cursor = c.Cursor; c.Done {
		ann.CompletedAt = a.Now()
		a.Log.Info("source IP announcement queued for all customers", "addresses", ann.Addresses, "from", ann.From.Std())
	}
	if res.ID != 0 {
		a.Log.Debug("source IP announcement queued", "account", acct.Login, "letter", res.ID)
	}
	return nil
}

func (a *Announcer) compose(rcpts Recipients, ann *directory.Announcement) *draft {
	d := a.newDraft(rcpts)
	d.setDay(ann.From)
	d.Section("sources-intro")
	d.BlankLine()
	for _, addr := range ann.Addresses {
		d.Line("    " + addr.String())
	}
	d.Section("sources-do")
	d.addPortalLink("/my/setup", "sources-more")
	return d.finish("sources", "sources")
}
