package notice

import (
	"context"
	"fmt"
	"strconv"

	"bsmtpd/account/relay"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// SendBurstAlarm queues the notice that a server is sending far more than usual. It reports whether this call ended
// the alarm's pending state.
func (a *AbuseNotifier) SendBurstAlarm(ctx context.Context, alarm *relay.BurstAlarm) bool {
	log := a.deps.Log.With("server", alarm.Client.String(), "count", alarm.Recipients)
	rcpts := a.deps.Recipients(a.operator.Load().(mail.Address), alarm.Client.Login)
	var notice spool.Enqueue
	var body []byte
	if len(rcpts.To) > 0 {
		var err error
		if body, err = composeBurst(alarm, rcpts, a.deps.Hostname, a.deps.Now()); err != nil {
			log.Error("cannot compose burst alarm; please report this bug", "error", err)
			return false
		}
		notice = enqueueCommand(rcpts, body)
	}
	res, err := a.deps.CommitBurst(ctx, alarm, notice, body)
	switch {
	case mail.KindOf(err) == mail.NotFound: // already sent by another node
	case err != nil:
		log.Warn("cannot queue burst alarm; will retry", "error", err)
	case len(rcpts.To) == 0:
		log.Warn("customer server is sending far more than usual, but the alarm has no recipient; " +
			"check that smtpd.postmaster is deliverable and set a contact address for the account")
	default:
		log.Warn("customer server is sending far more than usual; alarm queued", "letter", res.ID, "recipients", targetAddresses(rcpts.To))
	}
	return err == nil
}

// composeBurst returns the burst alarm as a complete plain-text message.
func composeBurst(alarm *relay.BurstAlarm, rcpts Recipients, hostname string, now mail.Time) ([]byte, error) {
	locale := rcpts.locale()
	text := &mailgen.Text{Catalog: catalogs[locale], Host: hostname, Arrived: mailgen.DisplayTime(alarm.At), Account: mailgen.Printable(alarm.Client.String(), true),
		Placeholders: []string{"{count}", strconv.Itoa(alarm.Recipients), "{threshold}", strconv.Itoa(alarm.Threshold)}}
	subject, err := text.Sentence("subject-burst")
	if err != nil {
		return nil, err
	}
	for i, paragraph := range []string{"burst-intro", "burst-expected", "burst-do"} {
		if i > 0 {
			text.BlankLine()
		}
		if err := text.Add(0, paragraph); err != nil {
			return nil, err
		}
	}
	return buildMessage(text, locale, rcpts, subject, fmt.Sprintf("<burst.%d.%s@%s>", alarm.At, mail.ID(now), hostname), now), nil
}
