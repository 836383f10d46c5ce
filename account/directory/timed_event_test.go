package directory

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

// newTimedFixture returns a presenceFixture that applies events as TimedEvent.
func newTimedFixture(t *testing.T) *presenceFixture {
	fx := newPresenceFixture(t)
	fx.timed = true
	return fx
}

func (fx *presenceFixture) startAt(id string, at mail.Time) EventResult {
	fx.t.Helper()
	return fx.apply(Event{Kind: EventStart, Login: "jansen", Address: fixedAddr, NAS: "nas1", Session: id, Source: "radius", At: at})
}

// The access server restarts at 0:00 and jansen dials in at 0:01, but the retransmitted Accounting-On arrives only
// at 0:05. pietersen was online before the restart.
func TestALateAccountingOnEndsOnlyOlderSessions(t *testing.T) {
	for _, timed := range []bool{true, false} {
		fx := newPresenceFixture(t)
		fx.timed = timed
		fx.apply(Event{Kind: EventStart, Login: "pietersen", NAS: "nas1", Session: "0", Source: "radius"})
		fx.advance(2 * time.Minute)
		fx.start("1")
		fx.advance(4 * time.Minute)
		late := Event{Kind: EventOn, NAS: "nas1", Session: "0", Source: "radius", Delay: 5 * time.Minute}
		fx.apply(late)
		if fx.presence("pietersen").Online || fx.presence("jansen").Online != timed {
			t.Fatalf("timed %v: pietersen %+v, jansen %+v", timed, fx.presence("pietersen"), fx.presence("jansen"))
		}
		if !timed {
			continue // a plain Event must behave as it does in older builds
		}
		fx.advance(3 * time.Minute)
		late.Delay += 3 * time.Minute
		wantResult(t, "the same again", fx.apply(late), EventResult{Duplicate: true})
		fx.interim("1")
		wantResult(t, "another restart", fx.restart(EventOn, "nas1", "9"), EventResult{SessionsEnded: 1})
		if fx.presence("jansen").Online {
			t.Error("jansen is online after a restart that is newer than the session")
		}
	}
}

func TestASessionIDThatIsUsedAgainIsANewLogin(t *testing.T) {
	fx := newTimedFixture(t)
	at := fx.now.Add(-time.Hour) // the access server's clock is slow
	fresh := EventResult{Login: "jansen", Online: true, TriggersPush: true}
	duplicate := EventResult{Login: "jansen", Online: true, Duplicate: true}
	wantResult(t, "start", fx.startAt("1", at), fresh)
	fx.advance(time.Minute)
	wantResult(t, "repeated packet", fx.startAt("1", at), duplicate)
	wantResult(t, "repeated packet, rounded", fx.startAt("1", at.Add(time.Second)), duplicate)
	wantResult(t, "repeated packet without a time", fx.startAt("1", 0), duplicate)
	wantResult(t, "after the power was lost", fx.startAt("1", at.Add(time.Minute)), fresh)
	if p := fx.presence("jansen"); len(p.Sessions) != 1 || p.DuplicateLogins != 0 || p.Sessions[0].Started != fx.now {
		t.Fatalf("%+v", p)
	}
	fx.stop("1")
	wantResult(t, "after a stop", fx.startAt("1", at.Add(2*time.Minute)), fresh)
}

func TestReconnectIsNotDuplicateLogin(t *testing.T) {
	fx := newTimedFixture(t)
	fresh := EventResult{Login: "jansen", Online: true, TriggersPush: true}
	fx.start("1")
	fx.advance(time.Hour)
	wantResult(t, "new start", fx.start("2"), fresh)
	fx.advance(ReconnectGrace)
	wantResult(t, "old stop", fx.stop("1"), EventResult{Login: "jansen", Online: true})
	fx.advance(time.Hour)
	fx.interim("2")
	if p := fx.presence("jansen"); p.DuplicateLogins != 0 {
		t.Fatalf("%+v", p)
	}

	// A second client with the password gets the same fixed address, and both sessions stay online.
	wantResult(t, "a second client", fx.start("3"), fresh)
	fx.advance(ReconnectGrace + time.Second)
	wantResult(t, "both are there", fx.interim("2"), EventResult{Login: "jansen", Online: true, DuplicateLogin: DuplicateLoginSession})
	wantResult(t, "the duplicate is reported once", fx.interim("2"), EventResult{Login: "jansen", Online: true})

	// A session at another access server is never a reconnect.
	result := fx.apply(Event{Kind: EventStart, Login: "jansen", Address: fixedAddr, NAS: "nas2", Session: "4", Source: "radius"})
	wantResult(t, "elsewhere", result, EventResult{Login: "jansen", Online: true, TriggersPush: true, DuplicateLogin: DuplicateLoginSession})
}

func TestSecondMultilinkChannelIsNotDuplicateLogin(t *testing.T) {
	fx := newTimedFixture(t)
	channel := func(id, multiSessionID string) EventResult {
		return fx.apply(Event{Kind: EventStart, Login: "pietersen", NAS: "nas1", Session: id, MultiSessionID: multiSessionID, Source: "radius"})
	}
	fresh := EventResult{Login: "pietersen", Online: true, TriggersPush: true}
	wantResult(t, "first", channel("1", "A"), fresh)
	wantResult(t, "second", channel("2", "A"), fresh)
	fx.advance(time.Hour)
	fx.apply(Event{Kind: EventStop, Login: "pietersen", NAS: "nas1", Session: "2", MultiSessionID: "A", Source: "radius"})
	if p := fx.presence("pietersen"); !p.Online || p.DuplicateLogins != 0 {
		t.Fatalf("%+v", p)
	}
	fresh.DuplicateLogin = DuplicateLoginSession
	wantResult(t, "another line", channel("3", "B"), fresh)
}
