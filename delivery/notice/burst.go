package notice

import (
	"context"
	"strconv"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// SendBurstAlarm queues the notice that a server is sending far more than usual. It reports whether this call ended
// the alarm's pending state.
func (a *AbuseNotifier) SendBurstAlarm(ctx context.Context, alarm *relay.BurstAlarm) bool {
	log := a.Log.With("server", alarm.Client.String(), "count", alarm.Recipients)
	rcpts := a.Recipients(a.Operator(), alarm.Client.Login)
	notice, body, err := composeBurst(a.newDraft(rcpts), alarm)
	if err != nil {
		log.Error("cannot compose burst alarm; please report this bug", "error", err)
		return false
	}
	res, err := a.CommitBurst(ctx, alarm, notice, body)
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
func composeBurst(d *draft, alarm *relay.BurstAlarm) (spool.Enqueue, []byte, error) {
	d.Set("account", alarm.Client.String())
	d.Set("count", strconv.Itoa(alarm.Recipients))
	d.Set("threshold", strconv.Itoa(alarm.Threshold))
	d.setTime("arrived", alarm.At)
	d.Section("burst-intro")
	d.Section("burst-expected")
	d.Section("burst-do")
	return d.finish("burst", "burst.%d", alarm.At)
}
