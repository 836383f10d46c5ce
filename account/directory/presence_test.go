package directory

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

var (
	fixedAddr   = netip.MustParseAddr("192.0.2.10")
	foreignAddr = netip.MustParseAddr("198.51.100.7")
)

// presenceFixture applies login events to a directory, with a fake clock.
type presenceFixture struct {
	t   rapid.TB
	tx  kv.Tx
	now mail.Time

	lifetime time.Duration // Limits.SessionLifetime; 0 disables timeouts

	timed bool // apply events as TimedEvent
}

func openStore(t testing.TB) *kv.Store {
	t.Helper()
	s, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// newPresenceFixture creates the accounts jansen, with one fixed address, and pietersen, with none.
func newPresenceFixture(t testing.TB) *presenceFixture {
	tx := openStore(t).Begin()
	t.Cleanup(func() { tx.Discard() })
	fx := &presenceFixture{t: t, tx: tx, now: mail.At(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))}
	fx.addAccount("jansen", fixedAddr)
	fx.addAccount("pietersen")
	return fx
}

func (fx *presenceFixture) addAccount(login mail.Login, addresses ...netip.Addr) {
	a := Account{Login: login, Addresses: addresses}
	if err := fx.tx.Set(accountKey(login), kv.Encode(a)); err != nil {
		fx.t.Fatal(err)
	}
}

func (fx *presenceFixture) advance(d time.Duration) { fx.now = fx.now.Add(d) }

func (fx *presenceFixture) apply(e Event) EventResult {
	fx.t.Helper()
	apply := e.Apply
	if fx.timed {
		apply = e.Timed().Apply
	}
	result, err := apply(fx.tx, fx.now, fx.lifetime)
	if err != nil {
		fx.t.Fatalf("%+v: %v", e, err)
	}
	return result
}

func (fx *presenceFixture) start(id string) EventResult {
	return fx.apply(Event{Kind: EventStart, Login: "jansen", Address: fixedAddr, NAS: "nas1", Session: id, Source: "radius"})
}

func (fx *presenceFixture) interim(id string) EventResult {
	return fx.apply(Event{Kind: EventInterim, Login: "jansen", Address: fixedAddr, NAS: "nas1", Session: id, Source: "radius"})
}

func (fx *presenceFixture) stop(id string) EventResult {
	return fx.apply(Event{Kind: EventStop, Login: "jansen", Address: fixedAddr, NAS: "nas1", Session: id, Source: "radius"})
}

func (fx *presenceFixture) restart(kind EventKind, nas, id string) EventResult {
	return fx.apply(Event{Kind: kind, NAS: nas, Session: id, Source: "radius"})
}

func (fx *presenceFixture) httpEvent(kind EventKind, a netip.Addr) EventResult {
	return fx.apply(Event{Kind: kind, Login: "jansen", Address: a, Source: "http"})
}

func (fx *presenceFixture) presence(login mail.Login) Presence {
	fx.t.Helper()
	p, err := Reader{R: fx.tx}.Presence(login, fx.now, fx.lifetime)
	if err != nil {
		fx.t.Fatal(err)
	}
	return p
}

func wantResult(t rapid.TB, step string, got, want EventResult) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: seen %+v, want %+v", step, got, want)
	}
}

func TestALoginIsSeenOnceAndItsStopEndsIt(t *testing.T) {
	fx := newPresenceFixture(t)
	wantResult(t, "start", fx.start("a"), EventResult{Login: "jansen", Online: true, TriggersPush: true})
	wantResult(t, "start again", fx.start("a"), EventResult{Login: "jansen", Online: true, Duplicate: true})
	fx.advance(time.Minute)
	wantResult(t, "interim", fx.interim("a"), EventResult{Login: "jansen", Online: true})
	wantResult(t, "interim again", fx.interim("a"), EventResult{Login: "jansen", Online: true})
	if p := fx.presence("jansen"); !p.Online || p.Since != fx.now.Add(-time.Minute) || p.Sessions[0].LastSeen != fx.now {
		t.Fatalf("presence %+v", p)
	}
	wantResult(t, "stop", fx.stop("a"), EventResult{Login: "jansen"})
	wantResult(t, "stop again", fx.stop("a"), EventResult{Login: "jansen", Duplicate: true})
	if p := fx.presence("jansen"); p.Online || p.Since != fx.now || len(p.Sessions) != 1 {
		t.Fatalf("presence %+v", p)
	}
	wantResult(t, "next login", fx.start("b"), EventResult{Login: "jansen", Online: true, TriggersPush: true})
}

func TestALateStartDoesNotBringASessionBack(t *testing.T) {
	fx := newPresenceFixture(t)
	wantResult(t, "stop overtakes", fx.stop("a"), EventResult{Login: "jansen"})
	wantResult(t, "late start", fx.start("a"), EventResult{Login: "jansen", Duplicate: true})
	wantResult(t, "late interim", fx.interim("a"), EventResult{Login: "jansen", Duplicate: true})
	fx.advance(SessionRetention - 1*time.Microsecond)
	fx.stop("other")
	wantResult(t, "start on the same day", fx.start("a"), EventResult{Login: "jansen", Duplicate: true})
	fx.advance(time.Microsecond)
	fx.stop("third")
	wantResult(t, "the ID is used again a day later", fx.start("a"), EventResult{Login: "jansen", Online: true, TriggersPush: true})
}

func TestAnInterimThatOvertakesItsStartTriggersInItsPlace(t *testing.T) {
	fx := newPresenceFixture(t)
	wantResult(t, "interim first", fx.interim("a"), EventResult{Login: "jansen", Online: true, TriggersPush: true})
	wantResult(t, "its start", fx.start("a"), EventResult{Login: "jansen", Online: true})
	wantResult(t, "its start again", fx.start("a"), EventResult{Login: "jansen", Online: true, Duplicate: true})
}

func TestAnAccessServersRestartEndsItsSessionsOnly(t *testing.T) {
	fx := newPresenceFixture(t)
	fx.start("a")
	fx.apply(Event{Kind: EventStart, Login: "pietersen", NAS: "nas1", Session: "b"})
	fx.apply(Event{Kind: EventStart, Login: "pietersen", NAS: "nas2", Session: "c"})
	wantResult(t, "on", fx.restart(EventOn, "nas1", "00000000"), EventResult{SessionsEnded: 2})
	wantResult(t, "on again", fx.restart(EventOn, "nas1", "00000000"), EventResult{Duplicate: true})
	if fx.presence("jansen").Online || !fx.presence("pietersen").Online {
		t.Fatal("jansen must be offline and pietersen online at nas2")
	}
	// After a restart, the same ID is a new session, even at the same instant.
	wantResult(t, "start after on", fx.start("a"), EventResult{Login: "jansen", Online: true, TriggersPush: true})
	wantResult(t, "off", fx.restart(EventOff, "nas1", "00000000"), EventResult{SessionsEnded: 1})
	fx.advance(RestartRetransmitWindow)
	wantResult(t, "on, later, with the ID it always has", fx.restart(EventOn, "nas1", "00000000"), EventResult{})
	if p := fx.presence("jansen"); p.Online || p.DuplicateLogins != 0 {
		t.Fatalf("presence %+v", p)
	}
}

func TestSecondSessionIsDuplicateLogin(t *testing.T) {
	fx := newPresenceFixture(t)
	fx.start("a")
	e := Event{Kind: EventStart, Login: "jansen", Address: fixedAddr, NAS: "nas2", Session: "x"}
	wantResult(t, "second", fx.apply(e), EventResult{Login: "jansen", Online: true, TriggersPush: true, DuplicateLogin: DuplicateLoginSession})
	wantResult(t, "second again", fx.apply(e), EventResult{Login: "jansen", Online: true, Duplicate: true})
	p := fx.presence("jansen")
	if p.DuplicateLogins != 1 || p.LastDuplicate != fx.now || !strings.Contains(p.LastDuplicateDetail, "nas1") || !strings.Contains(p.LastDuplicateDetail, "nas2") {
		t.Fatalf("presence %+v", p)
	}
	wantResult(t, "one stops", fx.stop("a"), EventResult{Login: "jansen", Online: true})
	e.Kind = EventStop
	wantResult(t, "the other stops", fx.apply(e), EventResult{Login: "jansen"})
}

func TestForeignAddressIsDuplicateLogin(t *testing.T) {
	fx := newPresenceFixture(t)
	e := Event{Kind: EventStart, Login: "jansen", Address: foreignAddr, NAS: "nas1", Session: "x"}
	wantResult(t, "foreign", fx.apply(e), EventResult{Login: "jansen", Online: true, TriggersPush: true, DuplicateLogin: DuplicateLoginAddress})
	e.Kind = EventInterim
	wantResult(t, "reported once", fx.apply(e), EventResult{Login: "jansen", Online: true})
	e.Address = netip.MustParseAddr("::ffff:192.0.2.10")
	wantResult(t, "its own", fx.apply(e), EventResult{Login: "jansen", Online: true})
	e.Address = foreignAddr
	wantResult(t, "moves away", fx.apply(e), EventResult{Login: "jansen", Online: true, DuplicateLogin: DuplicateLoginAddress})
	e.Address = netip.MustParseAddr("2001:db8::1")
	wantResult(t, "a family without fixed address", fx.apply(e), EventResult{Login: "jansen", Online: true})
	if p := fx.presence("jansen"); p.DuplicateLogins != 2 || !strings.Contains(p.LastDuplicateDetail, "192.0.2.10") {
		t.Fatalf("presence %+v", p)
	}
	e = Event{Kind: EventStart, Login: "pietersen", Address: foreignAddr, NAS: "nas1", Session: "y"}
	wantResult(t, "no fixed address", fx.apply(e), EventResult{Login: "pietersen", Online: true, TriggersPush: true})
}

func TestRepeatedHTTPEventCreatesOneSession(t *testing.T) {
	fx := newPresenceFixture(t)
	fresh := EventResult{Login: "jansen", Online: true, TriggersPush: true}
	wantResult(t, "first", fx.httpEvent(EventStart, fixedAddr), fresh)
	wantResult(t, "again", fx.httpEvent(EventStart, fixedAddr), fresh)
	wantResult(t, "without address", fx.httpEvent(EventStart, netip.Addr{}), fresh)
	wantResult(t, "RADIUS tells too", fx.start("a"), fresh)
	if p := fx.presence("jansen"); len(p.Sessions) != 1 || p.DuplicateLogins != 0 {
		t.Fatalf("presence %+v", p)
	}
	duplicate := fresh
	duplicate.DuplicateLogin = DuplicateLoginSession
	wantResult(t, "elsewhere", fx.httpEvent(EventStart, foreignAddr), duplicate)
	wantResult(t, "elsewhere ends", fx.httpEvent(EventStop, foreignAddr), EventResult{Login: "jansen", Online: true})
	wantResult(t, "all ends", fx.httpEvent(EventStop, netip.Addr{}), EventResult{Login: "jansen"})
	wantResult(t, "late", fx.start("a"), EventResult{Login: "jansen", Duplicate: true})
}

func TestAnUnknownLoginLeavesNothing(t *testing.T) {
	fx := newPresenceFixture(t)
	wantResult(t, "nobody", fx.apply(Event{Kind: EventStart, Login: "nobody", NAS: "nas1", Session: "a"}), EventResult{Login: "nobody", Unknown: true})
	var err error
	for p := range (Reader{R: fx.tx}).Presences("", fx.now, fx.lifetime, &err) {
		t.Fatalf("presence %+v", p)
	}
	if n, err := readServer(fx.tx, "nas1"); err != nil || n != (accessServer{}) {
		t.Fatalf("access server %+v %v", n, err)
	}
}

func TestSessionsOfALoginAreBounded(t *testing.T) {
	fx := newPresenceFixture(t)
	for i := range 3 * MaxSessions {
		fx.advance(time.Second)
		fx.start(fmt.Sprint(i))
	}
	p := fx.presence("jansen")
	if len(p.Sessions) != MaxSessions || p.Sessions[0].ID != fmt.Sprint(2*MaxSessions) {
		t.Fatalf("%d sessions from %s", len(p.Sessions), p.Sessions[0].ID)
	}
	fx.stop(fmt.Sprint(3*MaxSessions - 2))
	fx.start("next")
	if p = fx.presence("jansen"); p.countOnline() != MaxSessions {
		t.Fatalf("an ended session must be evicted before an online session: %d online", p.countOnline())
	}
	wantResult(t, "restart counts what is remembered", fx.restart(EventOff, "nas1", ""), EventResult{SessionsEnded: MaxSessions})
}

func TestEventsThatNoSourceMaySendAreRefused(t *testing.T) {
	fx := newPresenceFixture(t)
	for _, e := range []Event{
		{Login: "jansen"},
		{Kind: 6, Login: "jansen"},
		{Kind: EventOn},
		{Kind: EventStart, Login: "jansen", NAS: strings.Repeat("n", MaxNASName+1)},
		{Kind: EventStart, Login: "jansen", NAS: "n", Session: "\xff"},
	} {
		if _, err := e.Apply(fx.tx, fx.now, fx.lifetime); mail.KindOf(err) != mail.Invalid {
			t.Errorf("%+v: %v", e, err)
		}
	}
}

func TestListingAndForgettingPresence(t *testing.T) {
	fx := newPresenceFixture(t)
	fx.start("a")
	fx.apply(Event{Kind: EventStart, Login: "pietersen", NAS: "nas1", Session: "b"})
	list := func(after mail.Login) (out []mail.Login) {
		var err error
		for p := range (Reader{R: fx.tx}).Presences(after, fx.now, fx.lifetime, &err) {
			out = append(out, p.Login)
		}
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	if got := list(""); !slices.Equal(got, []mail.Login{"jansen", "pietersen"}) {
		t.Fatal(got)
	}
	if got := list("jansen"); !slices.Equal(got, []mail.Login{"pietersen"}) {
		t.Fatal(got)
	}
	for _, login := range []mail.Login{"jansen", "pietersen"} {
		if err := deletePresence(fx.tx, fx.now, login); err != nil {
			t.Fatal(err)
		}
	}
	var err error
	for k := range fx.tx.Scan([]byte("B"), []byte("z"), &err) {
		t.Errorf("row %q is left", k)
	}
}

// presenceModel is a simple reference model in which a restart ends an access server's sessions immediately.
type presenceModel struct {
	sessions map[string]*modelSession // keyed by login/nas/id
	live     map[string][]string      // keys of the online sessions, by login
}

type modelSession struct {
	login, nas    string
	live, started bool
}

func (m *presenceModel) restart(nas string) (ended int) {
	for k, s := range m.sessions {
		if s.nas != nas {
			continue
		}
		if s.live {
			ended++
		}
		delete(m.sessions, k)
		m.live[s.login] = slices.DeleteFunc(m.live[s.login], func(l string) bool { return l == k })
	}
	return ended
}

func (m *presenceModel) apply(kind EventKind, login, nas, id string) EventResult {
	k := login + "/" + nas + "/" + id
	s := m.sessions[k]
	result := EventResult{Login: mail.Login(login)}
	switch {
	case s != nil && (!s.live || kind == EventStart && s.started):
		result.Duplicate = true
	case s == nil && kind == EventStop:
		m.sessions[k] = &modelSession{login: login, nas: nas}
	case s == nil:
		result.TriggersPush = true
		if len(m.live[login]) > 0 {
			result.DuplicateLogin = DuplicateLoginSession
		}
		m.sessions[k] = &modelSession{login, nas, true, kind == EventStart}
		m.live[login] = append(m.live[login], k)
	case kind == EventStop:
		s.live = false
		m.live[login] = slices.DeleteFunc(m.live[login], func(l string) bool { return l == k })
	case kind == EventStart:
		s.started = true
	}
	result.Online = len(m.live[login]) > 0
	return result
}

// Reordered and repeated packets give the same results as the model. The small number of servers and IDs keeps a
// login below MaxSessions between restarts.
func TestPresenceFollowsItsModel(t *testing.T) {
	store := openStore(t)
	logins, servers, ids := []string{"jansen", "pietersen"}, []string{"nas1", "nas2"}, []string{"a", "b", "c"}
	rapid.Check(t, func(t *rapid.T) {
		tx := store.Begin()
		defer tx.Discard()
		fx := &presenceFixture{t: t, tx: tx, now: 1}
		fx.addAccount("jansen")
		fx.addAccount("pietersen")
		m := presenceModel{sessions: map[string]*modelSession{}, live: map[string][]string{}}
		restarts := 0
		for range rapid.IntRange(1, 60).Draw(t, "events") {
			fx.now += mail.Time(rapid.IntRange(0, 2).Draw(t, "later"))
			kind := EventKind(rapid.SampledFrom([]int{1, 1, 1, 2, 2, 3, 3, 4, 5}).Draw(t, "kind"))
			nas := rapid.SampledFrom(servers).Draw(t, "nas")
			if kind == EventOn || kind == EventOff {
				restarts++
				wantResult(t, "restart", fx.restart(kind, nas, fmt.Sprint(restarts)), EventResult{SessionsEnded: m.restart(nas)})
			} else {
				login, id := rapid.SampledFrom(logins).Draw(t, "login"), rapid.SampledFrom(ids).Draw(t, "id")
				e := Event{Kind: kind, Login: mail.Login(login), NAS: nas, Session: id}
				wantResult(t, fmt.Sprintf("%+v", e), fx.apply(e), m.apply(kind, login, nas, id))
			}
			for _, login := range logins {
				if p := fx.presence(mail.Login(login)); p.Online != (len(m.live[login]) > 0) || p.countOnline() != len(m.live[login]) {
					t.Fatalf("%s: %+v, the model has %v online", login, p, m.live[login])
				}
			}
		}
	})
}

func TestADelayedEventIsDatedBack(t *testing.T) {
	fx := newPresenceFixture(t)
	began := fx.now
	fx.start("1")
	fx.advance(30 * time.Minute)
	stop := Event{Kind: EventStop, Login: "jansen", NAS: "nas1", Session: "1", Source: "radius", Delay: 10 * time.Minute}
	fx.apply(stop)
	read := func() Presence {
		p, err := Reader{R: fx.tx}.Presence("jansen", fx.now, fx.lifetime)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	if p := read(); p.Online || p.Since != fx.now.Add(-10*time.Minute) || p.LastEvent != fx.now || p.Sessions[0].Stopped != p.Since {
		t.Errorf("%+v", p)
	}
	fx.start("2")
	stop.Session, stop.Delay = "2", 1<<62 // clamped to MaxDelay and to the session's start
	fx.apply(stop)
	if s := read().Sessions[1]; s.Stopped != s.Started || s.Started != began.Add(30*time.Minute) {
		t.Errorf("%+v", s)
	}
	fx.advance(2 * time.Hour)
	fx.apply(Event{Kind: EventStart, Login: "jansen", NAS: "nas1", Session: "3", Source: "radius", Delay: 24 * time.Hour})
	if s := read().Sessions[2]; s.Started != fx.now.Add(-MaxDelay) {
		t.Errorf("%+v", s)
	}
}
