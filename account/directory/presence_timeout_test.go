package directory

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

const twoDays = 48 * time.Hour

// newTimeoutFixture returns a presenceFixture whose sessions time out after two days.
func newTimeoutFixture(t *testing.T) *presenceFixture {
	fx := newPresenceFixture(t)
	fx.lifetime = twoDays
	return fx
}

// onlineCount returns the number of sessions that a restart of nas would end.
func (fx *presenceFixture) onlineCount(nas string) int {
	fx.t.Helper()
	s, err := readServer(fx.tx, nas)
	if err != nil {
		fx.t.Fatal(err)
	}
	return s.OnlineSessions
}

func TestSessionTimesOutWhenStopIsLost(t *testing.T) {
	fx := newTimeoutFixture(t)
	began := fx.now
	fx.start("a")
	fx.advance(time.Hour)
	fx.interim("a")
	fx.advance(twoDays - time.Microsecond)
	if p := fx.presence("jansen"); !p.Online {
		t.Fatalf("too early: %+v", p)
	}
	fx.advance(time.Microsecond)
	p := fx.presence("jansen")
	if p.Online || p.Since != fx.now || p.Sessions[0].Stopped != fx.now {
		t.Errorf("presence %+v", p)
	}
	if s, timedOut := p.TimedOutSession(); !timedOut || s.LastSeen != began.Add(time.Hour) {
		t.Errorf("missed %v %+v", timedOut, s)
	}
	fx.lifetime = 0
	if p := fx.presence("jansen"); !p.Online {
		t.Errorf("0 is for ever: %+v", p)
	}
}

func TestTimedOutSessionIsNoDuplicateAndIsPruned(t *testing.T) {
	fx := newTimeoutFixture(t)
	fx.start("lost")
	fx.advance(twoDays)
	wantResult(t, "the next login", fx.start("b"), EventResult{Login: "jansen", Online: true, TriggersPush: true})
	if n := fx.onlineCount("nas1"); n != 1 {
		t.Errorf("a restart would end %d sessions", n)
	}
	fx.advance(SessionRetention)
	wantResult(t, "it stops", fx.stop("b"), EventResult{Login: "jansen"})
	if p := fx.presence("jansen"); len(p.Sessions) != 1 || p.Sessions[0].ID != "b" {
		t.Errorf("the old one is left: %+v", p)
	} else if _, timedOut := p.TimedOutSession(); timedOut {
		t.Errorf("a session counts as timed out after its Stop event: %+v", p)
	}
	if n := fx.onlineCount("nas1"); n != 0 {
		t.Errorf("a restart would end %d sessions", n)
	}
}

func TestInterimUpdateResumesTimedOutSession(t *testing.T) {
	fx := newTimeoutFixture(t)
	fx.start("a")
	fx.advance(twoDays)
	wantResult(t, "interim", fx.interim("a"), EventResult{Login: "jansen", Online: true})
	if p := fx.presence("jansen"); !p.Online || p.Sessions[0].TimedOut || fx.onlineCount("nas1") != 1 {
		t.Errorf("%+v, %d counted", p, fx.onlineCount("nas1"))
	}
	fx.advance(twoDays)
	fx.apply(Event{Kind: EventStart, Login: "jansen", Address: fixedAddr, NAS: "nas2", Session: "x"})
	wantResult(t, "interim beside another", fx.interim("a"), EventResult{Login: "jansen", Online: true, DuplicateLogin: DuplicateLoginSession})
	if p := fx.presence("jansen"); p.DuplicateLogins != 1 || !strings.Contains(p.LastDuplicateDetail, "nas2") {
		t.Errorf("%+v", p)
	}
}

func TestALateStopAndAnotherStartOfAnOldSession(t *testing.T) {
	fx := newTimeoutFixture(t)
	fx.start("a")
	fx.advance(twoDays + time.Hour)
	wantResult(t, "stop", fx.stop("a"), EventResult{Login: "jansen"})
	if s := fx.presence("jansen").Sessions[0]; s.TimedOut || s.Stopped != fx.now {
		t.Errorf("%+v", s)
	}
	wantResult(t, "stop again", fx.stop("a"), EventResult{Login: "jansen", Duplicate: true})
	fx.start("b")
	fx.advance(twoDays)
	wantResult(t, "the ID is used again", fx.start("b"), EventResult{Login: "jansen", Online: true, TriggersPush: true})
	wantResult(t, "and repeated", fx.start("b"), EventResult{Login: "jansen", Online: true, Duplicate: true})
	if n := fx.onlineCount("nas1"); n != 1 {
		t.Errorf("a restart would end %d sessions", n)
	}
}

func TestRestartKeepsEarlierTimeout(t *testing.T) {
	fx := newTimeoutFixture(t)
	fx.start("a")
	old := fx.now.Add(twoDays)
	fx.advance(twoDays + time.Hour)
	fx.apply(Event{Kind: EventStart, Login: "pietersen", NAS: "nas1", Session: "b"})
	fx.restart(EventOn, "nas1", "")
	if p := fx.presence("jansen"); p.Online || !p.Sessions[0].TimedOut || p.Since != old {
		t.Errorf("jansen %+v", p)
	}
	if p := fx.presence("pietersen"); p.Online || p.Sessions[0].TimedOut || p.Since != fx.now {
		t.Errorf("pietersen %+v", p)
	}
	wantResult(t, "interim of a session before the restart", fx.interim("a"), EventResult{Login: "jansen", Online: true, TriggersPush: true})
}

func (fx *presenceFixture) corrupt(key []byte) {
	fx.t.Helper()
	if err := fx.tx.Set(key, []byte{0xff}); err != nil {
		fx.t.Fatal(err)
	}
}

func (fx *presenceFixture) wantSetAside(key []byte) {
	fx.t.Helper()
	v, err := fx.tx.Get(append([]byte(kv.CorruptPrefix), key...))
	if err != nil || v == nil {
		fx.t.Fatalf("row %q was not set aside: %v", key, err)
	}
	var a kv.CorruptRecord
	if err := kv.Decode(v, &a); err != nil || string(a.Value) != "\xff" || mail.Time(a.At) != fx.now || a.Reason == "" {
		fx.t.Errorf("%+v, %v", a, err)
	}
}

func TestCorruptPresenceIsReset(t *testing.T) {
	fx := newTimeoutFixture(t)
	fx.start("a")
	fx.corrupt(presenceKey("jansen"))
	if _, err := (Reader{R: fx.tx}).Presence("jansen", fx.now, fx.lifetime); mail.KindOf(err) != mail.Broken || !strings.Contains(err.Error(), "the next login event") {
		t.Errorf("read: %v", err)
	}
	result := fx.start("b")
	if !strings.Contains(result.Repairs, "P/jansen") {
		t.Errorf("reported repairs: %q", result.Repairs)
	}
	result.Repairs = ""
	wantResult(t, "start", result, EventResult{Login: "jansen", Online: true, TriggersPush: true})
	fx.wantSetAside(presenceKey("jansen"))
	wantResult(t, "and all is well", fx.stop("b"), EventResult{Login: "jansen"})
	fx.corrupt(presenceKey("jansen"))
	if err := deletePresence(fx.tx, fx.now, "jansen"); err != nil {
		t.Error(err)
	}
}

func TestADamagedAccessServerCountsAsRestarted(t *testing.T) {
	fx := newTimeoutFixture(t)
	fx.restart(EventOn, "nas1", "") // gives the sessions a nonzero BootCount
	fx.start("a")
	fx.apply(Event{Kind: EventStart, Login: "pietersen", NAS: "nas1", Session: "b"})
	fx.corrupt(serverKey("nas1"))
	if p := fx.presence("pietersen"); !p.Online {
		t.Errorf("a read alone treats the damaged access server as restarted: %+v", p)
	}
	fx.advance(time.Hour)
	result := fx.interim("a")
	if !strings.Contains(result.Repairs, "p/nas1") {
		t.Errorf("reported repairs: %q", result.Repairs)
	}
	result.Repairs = ""
	wantResult(t, "interim", result, EventResult{Login: "jansen", Online: true, TriggersPush: true})
	fx.wantSetAside(serverKey("nas1"))
	if p := fx.presence("pietersen"); p.Online || p.Since != fx.now {
		t.Errorf("pietersen %+v", p)
	}
	wantResult(t, "interim", fx.apply(Event{Kind: EventInterim, Login: "pietersen", NAS: "nas1", Session: "b"}), EventResult{Login: "pietersen", Online: true, TriggersPush: true})
	if n := fx.onlineCount("nas1"); n != 2 {
		t.Errorf("a restart would end %d sessions", n)
	}
	fx.corrupt(serverKey("nas1"))
	if result := fx.restart(EventOff, "nas1", ""); result.Repairs == "" || result.SessionsEnded != 0 || fx.presence("jansen").Online {
		t.Errorf("off: %+v", result)
	}
	fx.start("c")
	fx.corrupt(serverKey("nas1"))
	if err := deletePresence(fx.tx, fx.now, "jansen"); err != nil {
		t.Error(err)
	}
}
