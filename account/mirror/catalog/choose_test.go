package catalog

import (
	"testing"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// The backup is of 02:00, and the disk was lost at 16:00.
func TestAPeriodIsThatInWhichTheServerGotTheMail(t *testing.T) {
	at := func(h mail.Time) mail.Time { return (100 + h) * hour }
	did := func(what history.EventKind, h mail.Time) history.Event { return history.Event{Kind: what, At: at(h)} }
	type events = []history.Event
	for name, c := range map[string]struct {
		came        mail.Time
		events      events
		here        bool
		sent        int
		then        events
		want, again Choice
	}{
		"it is in the backup":              {came: 1, events: events{did(history.Delivered, 1)}, want: Outside, again: Outside},
		"it waited through the night":      {came: -1, events: events{did(history.Delivered, 8)}, want: Send, again: Send},
		"he collected it":                  {came: -1, events: events{did(history.Collected, 8)}, want: Send, again: Send},
		"the new disk has it":              {came: 15, events: events{did(history.Delivered, 17)}, want: Outside, again: Send},
		"it still waits":                   {came: 15, here: true, want: Here, again: Send},
		"it waits for one of two":          {came: 9, events: events{did(history.Delivered, 9)}, here: true, want: Send, again: Send},
		"he has asked before":              {came: 9, events: events{did(history.Delivered, 9)}, sent: 1, want: SentBefore, again: Send},
		"and lost that, too":               {came: 1, events: events{did(history.Delivered, 1)}, sent: 1, then: events{did(history.Delivered, 9)}, want: SentBefore, again: Send},
		"and his new server refused it":    {came: 9, events: events{did(history.Delivered, 9)}, sent: 1, then: events{did(history.Bounced, 17)}, want: Send, again: Send},
		"his broken server refused it":     {came: 15, events: events{did(history.Bounced, 15)}, want: Send, again: Send},
		"an operator removed it":           {came: 9, events: events{did(history.Removed, 9)}, want: Removed, again: Send},
		"and brought it back":              {came: 9, events: events{did(history.Removed, 9), did(history.Restored, 9), did(history.Delivered, 10)}, want: Send, again: Send},
		"he deleted it in his box":         {came: 9, events: events{did(history.Deleted, 10)}, want: Send, again: Send},
		"the history has forgotten it":     {came: 9, want: Send, again: Send},
		"and it came before all this, too": {came: 1, want: Outside, again: Outside},
	} {
		one := Copy{Place: Place{At: at(c.came)}, Sent: c.sent}
		ask := Ask{Since: at(2), Until: at(16)}
		got := ask.Choose(&one, Fate{c.here, c.events, c.then})
		ask.Again = true
		if again := ask.Choose(&one, Fate{c.here, c.events, c.then}); got != c.want || again != c.again {
			t.Errorf("%s: %d, and with Again %d; want %d and %d", name, got, again, c.want, c.again)
		}
	}
}

func TestTheKeyOfACopyLastsAsLongAsItAndLessThanAnHourMore(t *testing.T) {
	for _, until := range []mail.Time{100*hour - 1, 100 * hour, 100*hour + 1} {
		h := HourOf(until)
		if FirstHour(until-1) > h || FirstHour(until+hour-1) <= h {
			t.Errorf("a copy until %d has hour %d", until, h)
		}
	}
}

func TestTwoHoursAreFree(t *testing.T) {
	for keep, want := range map[time.Duration]relay.Money{1: 0, 2: 0, 3: 4, 26: 100, 72: 291} {
		if got := Price(keep*time.Hour, 100); got != want {
			t.Errorf("%d hours cost %s; want %s", keep, got, want)
		}
	}
}
