package catalog

import (
	"testing"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// The customer's backup is from 02:00, and their disk failed at 16:00.
func TestAPeriodIsThatInWhichTheServerGotTheMail(t *testing.T) {
	at := func(h mail.Time) mail.Time { return (100 + h) * hour }
	event := func(kind history.EventKind, h mail.Time) history.Event { return history.Event{Kind: kind, At: at(h)} }
	type events = []history.Event
	for name, c := range map[string]struct {
		arrived      mail.Time
		events       events
		queued       bool
		resendCount  int
		resendEvents events
		want, forced Decision
	}{
		"it is in the backup":                   {arrived: 1, events: events{event(history.Delivered, 1)}, want: SkipOutsidePeriod, forced: SkipOutsidePeriod},
		"it waited through the night":           {arrived: -1, events: events{event(history.Delivered, 8)}, want: Resend, forced: Resend},
		"the customer collected it":             {arrived: -1, events: events{event(history.Collected, 8)}, want: Resend, forced: Resend},
		"the new disk has it":                   {arrived: 15, events: events{event(history.Delivered, 17)}, want: SkipOutsidePeriod, forced: Resend},
		"it still waits":                        {arrived: 15, queued: true, want: SkipStillQueued, forced: Resend},
		"it waits for one of two":               {arrived: 9, events: events{event(history.Delivered, 9)}, queued: true, want: Resend, forced: Resend},
		"already resent":                        {arrived: 9, events: events{event(history.Delivered, 9)}, resendCount: 1, want: SkipAlreadyResent, forced: Resend},
		"and lost that, too":                    {arrived: 1, events: events{event(history.Delivered, 1)}, resendCount: 1, resendEvents: events{event(history.Delivered, 9)}, want: SkipAlreadyResent, forced: Resend},
		"resent and rejected by the new server": {arrived: 9, events: events{event(history.Delivered, 9)}, resendCount: 1, resendEvents: events{event(history.Bounced, 17)}, want: Resend, forced: Resend},
		"rejected by the broken server":         {arrived: 15, events: events{event(history.Bounced, 15)}, want: Resend, forced: Resend},
		"an operator removed it":                {arrived: 9, events: events{event(history.Removed, 9)}, want: SkipRemoved, forced: Resend},
		"and brought it back":                   {arrived: 9, events: events{event(history.Removed, 9), event(history.Restored, 9), event(history.Delivered, 10)}, want: Resend, forced: Resend},
		"deleted from the mailbox":              {arrived: 9, events: events{event(history.Deleted, 10)}, want: Resend, forced: Resend},
		"the history has forgotten it":          {arrived: 9, want: Resend, forced: Resend},
		"and it came before all this, too":      {arrived: 1, want: SkipOutsidePeriod, forced: SkipOutsidePeriod},
	} {
		record := Copy{At: at(c.arrived), ResendCount: c.resendCount}
		req := ResendRequest{Since: at(2), Until: at(16)}
		past := MessageHistory{Queued: c.queued, Events: c.events, ResendEvents: c.resendEvents}
		got := req.Decide(&record, past)
		req.Force = true
		if forced := req.Decide(&record, past); got != c.want || forced != c.forced {
			t.Errorf("%s: %d, and with Again %d; want %d and %d", name, got, forced, c.want, c.forced)
		}
	}
}

func TestTheKeyOfACopyLastsAsLongAsItAndLessThanAnHourMore(t *testing.T) {
	for _, until := range []mail.Time{100*hour - 1, 100 * hour, 100*hour + 1} {
		h := ExpiryHour(until)
		if FirstLiveHour(until-1) > h || FirstLiveHour(until+hour-1) <= h {
			t.Errorf("a copy until %d has hour %d", until, h)
		}
	}
}

func TestTwoHoursAreFree(t *testing.T) {
	for retention, want := range map[time.Duration]relay.Money{1: 0, 2: 0, 3: 4, 26: 100, 72: 291} {
		if got := Price(retention*time.Hour, 100); got != want {
			t.Errorf("%d hours cost %s; want %s", retention, got, want)
		}
	}
}
