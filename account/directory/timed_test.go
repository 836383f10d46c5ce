package directory

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

// newTimedLine is a line whose access server tells the time.
func newTimedLine(t *testing.T) *line {
	w := newLine(t)
	w.timed = true
	return w
}

func (w *line) startAt(id string, at mail.Time) Seen {
	w.t.Helper()
	return w.hear(Event{Kind: EventStart, Login: "jansen", Address: fixed, NAS: "nas1", Session: id, Source: "radius", At: at})
}

// The access server restarts at 0:00, jansen dials in at 0:01, and the Accounting-On,
// which nobody answered at first, comes at 0:05. pietersen was online before.
func TestALateAccountingOnEndsOnlyOlderSessions(t *testing.T) {
	for _, timed := range []bool{true, false} {
		w := newLine(t)
		w.timed = timed
		w.hear(Event{Kind: EventStart, Login: "pietersen", NAS: "nas1", Session: "0", Source: "radius"})
		w.wait(2 * time.Minute)
		w.start("1")
		w.wait(4 * time.Minute)
		late := Event{Kind: EventOn, NAS: "nas1", Session: "0", Source: "radius", Delay: 5 * time.Minute}
		w.hear(late)
		if w.presence("pietersen").Online || w.presence("jansen").Online != timed {
			t.Fatalf("timed %v: pietersen %+v, jansen %+v", timed, w.presence("pietersen"), w.presence("jansen"))
		}
		if !timed {
			continue // members of older builds come to the same rows
		}
		w.wait(3 * time.Minute)
		late.Delay += 3 * time.Minute
		want(t, "the same again", w.hear(late), Seen{Duplicate: true})
		w.interim("1")
		want(t, "another restart", w.restart(EventOn, "nas1", "9"), Seen{Sessions: 1})
		if w.presence("jansen").Online {
			t.Error("jansen is online after a restart that is newer than the session")
		}
	}
}

func TestASessionIDThatIsUsedAgainIsANewLogin(t *testing.T) {
	w := newTimedLine(t)
	at := w.now.Add(-time.Hour) // the access server's clock is slow
	fresh := Seen{Login: "jansen", Online: true, Triggers: true}
	again := Seen{Login: "jansen", Online: true, Duplicate: true}
	want(t, "start", w.startAt("1", at), fresh)
	w.wait(time.Minute)
	want(t, "repeated packet", w.startAt("1", at), again)
	want(t, "repeated packet, rounded", w.startAt("1", at.Add(time.Second)), again)
	want(t, "repeated packet without a time", w.startAt("1", 0), again)
	want(t, "after the power was lost", w.startAt("1", at.Add(time.Minute)), fresh)
	if p := w.presence("jansen"); len(p.Sessions) != 1 || p.Doubles != 0 || p.Sessions[0].Started != w.now {
		t.Fatalf("%+v", p)
	}
	w.stop("1")
	want(t, "after a stop", w.startAt("1", at.Add(2*time.Minute)), fresh)
}

func TestALineThatComesBackIsNoDoubleLogin(t *testing.T) {
	w := newTimedLine(t)
	fresh := Seen{Login: "jansen", Online: true, Triggers: true}
	w.start("1")
	w.wait(time.Hour)
	want(t, "new start", w.start("2"), fresh)
	w.wait(LineReturns)
	want(t, "old stop", w.stop("1"), Seen{Login: "jansen", Online: true})
	w.wait(time.Hour)
	w.interim("2")
	if p := w.presence("jansen"); p.Doubles != 0 {
		t.Fatalf("%+v", p)
	}

	// Somebody who knows the password gets the same fixed address, and both stay.
	want(t, "a stranger", w.start("3"), fresh)
	w.wait(LineReturns + time.Second)
	want(t, "both are there", w.interim("2"), Seen{Login: "jansen", Online: true, Double: DoubleSession})
	want(t, "it is told once", w.interim("2"), Seen{Login: "jansen", Online: true})

	// Another access server is another line.
	seen := w.hear(Event{Kind: EventStart, Login: "jansen", Address: fixed, NAS: "nas2", Session: "4", Source: "radius"})
	want(t, "elsewhere", seen, Seen{Login: "jansen", Online: true, Triggers: true, Double: DoubleSession})
}

func TestTheSecondChannelOfALineIsNoDoubleLogin(t *testing.T) {
	w := newTimedLine(t)
	channel := func(id, line string) Seen {
		return w.hear(Event{Kind: EventStart, Login: "pietersen", NAS: "nas1", Session: id, Line: line, Source: "radius"})
	}
	fresh := Seen{Login: "pietersen", Online: true, Triggers: true}
	want(t, "first", channel("1", "A"), fresh)
	want(t, "second", channel("2", "A"), fresh)
	w.wait(time.Hour)
	w.hear(Event{Kind: EventStop, Login: "pietersen", NAS: "nas1", Session: "2", Line: "A", Source: "radius"})
	if p := w.presence("pietersen"); !p.Online || p.Doubles != 0 {
		t.Fatalf("%+v", p)
	}
	fresh.Double = DoubleSession
	want(t, "another line", channel("3", "B"), fresh)
}
