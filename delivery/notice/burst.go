package notice

import (
	"context"
	"strconv"

	"bsmtpd/account/relay"
)

// SendBurstAlarm queues the notice that a server is sending far more than usual. It reports whether this call ended
// the alarm's pending state.
func (a *AbuseNotifier) SendBurstAlarm(ctx context.Context, alarm *relay.BurstAlarm) bool {
	log := a.Log.With("server", alarm.Client.String(), "count", alarm.Recipients)
	rcpts := a.Recipients(a.Operator(), alarm.Client.Login)
	id, ok := a.CommitBurst.send(ctx, log, "burst alarm", alarm, composeBurst(a.newDraft(rcpts), alarm))
	switch {
	case !ok:
	case len(rcpts.To) == 0:
		log.Warn("customer server is sending far more than usual, but the alarm has no recipient; " +
			"check that smtpd.postmaster is deliverable and set a contact address for the account")
	default:
		log.Warn("customer server is sending far more than usual; alarm queued", "letter", id, "recipients", targetAddresses(rcpts.To))
	}
	return ok
}

// composeBurst returns the burst alarm.
func composeBurst(d *draft, alarm *relay.BurstAlarm) *draft {
	d.Set("account", alarm.Client.String())
	d.Set("count", strconv.Itoa(alarm.Recipients))
	d.Set("threshold", strconv.Itoa(alarm.Threshold))
	d.setTime("arrived", alarm.At)
	d.Sections("burst-intro", "burst-expected", "burst-do")
	return d.finish("burst", "burst.%d", alarm.At)
}
