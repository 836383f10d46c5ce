package events

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// fixture is a state store with one account, anna. Each change advances the clock by a second.
type fixture struct {
	Reader
	t   *testing.T
	tx  *kv.Overlay
	now mail.Time
}

func newFixture(t *testing.T) *fixture {
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	fx := &fixture{t: t, tx: kv.NewOverlay(store.Begin()), now: 1e15}
	fx.R = fx.tx
	fx.addAccount()
	return fx
}

// clone returns a fixture with a copy of the current records, as if restored from a backup.
func (fx *fixture) clone() *fixture {
	other := newFixture(fx.t)
	var err error
	for k, v := range fx.tx.Scan([]byte{0}, []byte{0xff}, &err) {
		other.tx.Set(k, append([]byte{}, v...))
	}
	return other
}

func (fx *fixture) tick() mail.Time { fx.now = fx.now.Add(time.Second); return fx.now }

func (fx *fixture) must(_ any, err error) {
	fx.t.Helper()
	if err != nil {
		fx.t.Fatal(err)
	}
}

func (fx *fixture) addAccount() {
	fx.must(directory.PutAccounts{By: "op", Items: []directory.PutAccount{{Account: directory.Account{Login: "anna"}}}}.Apply(fx.tx, fx.tick()))
}

func (fx *fixture) apply(c Command) { fx.t.Helper(); fx.must(c.Apply(fx.tx, fx.tick())) }

func (fx *fixture) publish(names ...string) {
	for _, name := range names {
		all, _, _ := fx.GlobalState()
		fx.must(Publish(fx.tx, fx.tick(), all, "anna", Event{Kind: Accepted, MessageID: name}))
	}
}

func (fx *fixture) feed() *Feed {
	fx.t.Helper()
	f, err := fx.Feed("anna")
	fx.must(nil, err)
	return f
}

// wantEvents reads the feed from pos in pages of two, passing positions as cursors. It compares the events with
// want and returns the final position.
func (fx *fixture) wantEvents(pos Position, want string) Position {
	fx.t.Helper()
	var got []string
	for more := true; more; {
		p, err := fx.Read(fx.feed(), pos, nil, 2)
		fx.must(nil, err)
		for _, e := range p.Events {
			if e.Kind == Gap {
				e.MessageID = fmt.Sprintf("(%s %d)", e.State, e.Count)
			}
			got = append(got, e.MessageID)
		}
		pos, err = ParseCursor("anna", p.Next.Cursor("anna"))
		fx.must(nil, err)
		more = p.More
	}
	if strings.Join(got, " ") != want {
		fx.t.Errorf("read %q; want %q", got, want)
	}
	return pos
}

func (fx *fixture) expire(maxEvents uint64) {
	c, err := fx.NextExpire(Expire{Retention: 48 * time.Hour, MaxEvents: maxEvents}, "", fx.now)
	fx.must(nil, err)
	fx.apply(c)
}

func TestReadResumesAtCursorAndReportsGaps(t *testing.T) {
	fx := newFixture(t)
	fx.publish("unheard")
	fx.apply(SetEnabled{Login: "anna", Enabled: true})
	fx.publish("a", "b", "c")
	pos := fx.wantEvents(Position{}, "a b c")
	fx.wantEvents(pos, "")

	fx.apply(SetEnabled{Login: "anna"})
	fx.publish("unheard")
	fx.apply(SetEnabled{Enabled: true})
	fx.publish("d")
	pos = fx.wantEvents(pos, "(paused 0) d")

	fx.must(nil, RecordInterruption(fx.tx, fx.tick()))
	fx.publish("e", "f", "g")
	fx.expire(2)
	pos = fx.wantEvents(pos, "(dropped 2) f g")

	fx.now = fx.now.Add(50 * time.Hour)
	fx.publish("h")
	fx.expire(100)
	fx.wantEvents(pos, "h") // no gap: the client had read all dropped events
	fx.wantEvents(Position{}, "(dropped 9) h")
}

func TestEmptyFeedReportsPauseAsGap(t *testing.T) {
	for _, ownSwitch := range []bool{false, true} {
		fx := newFixture(t)
		fx.apply(SetEnabled{Enabled: true})
		fx.apply(Pause{On: true})
		fx.apply(Pause{})
		fx.apply(SetEnabled{Login: "anna", Enabled: ownSwitch})
		fx.publish("a", "b")
		fx.wantEvents(Position{}, "(paused 0) a b")

		fx.must(nil, directory.RemoveAccount{Login: "anna"}.Apply(fx.tx, fx.tick()))
		fx.addAccount() // an account created after the pause has missed nothing
		fx.publish("c")
		fx.wantEvents(fx.feed().Dropped, "c")
	}
}

func TestACursorFromBeforeARestoreIsKnownAndLosesNothingNew(t *testing.T) {
	for _, since := range []string{"", "x", "x y", "x y z w"} { // fewer new events than were lost, equally many, and more
		fx := newFixture(t)
		fx.apply(SetEnabled{Login: "anna", Enabled: true})
		fx.publish("a", "b", "c")
		early, restored := fx.wantEvents(Position{}, "a b c"), fx.clone()
		fx.publish("lost", "lost")
		late := fx.wantEvents(early, "lost lost")

		restored.now = fx.now.Add(time.Hour)
		restored.publish(strings.Fields(since)...)
		restored.wantEvents(early, since)
		restored.wantEvents(restored.wantEvents(late, strings.TrimSpace("(restored 0) "+since)), "")
	}
}

func TestTheNextAccountOfANameGetsNothingOfTheLast(t *testing.T) {
	for _, deletesFeed := range []bool{true, false} { // older protocol versions leave the feed behind
		fx := newFixture(t)
		fx.apply(AddHook{Login: "anna", URL: "https://a.example", Secret: make([]byte, SecretBytes)})
		fx.publish("hers", "hers")
		fx.must(nil, directory.RemoveAccount{Login: "anna"}.Apply(fx.tx, fx.tick()))
		if deletesFeed {
			fx.must(nil, DeleteAccount(fx.tx, "anna"))
		}
		fx.addAccount()
		fx.publish("unheard")
		f := fx.feed()
		if hooks, _ := fx.Hooks(f); f.Enabled || len(hooks) > 0 {
			t.Errorf("%+v has %d webhooks", f, len(hooks))
		}
		fx.wantEvents(f.Dropped, "")
		fx.expire(100)
		if left, _ := kv.Keys(fx.R, kv.Prefix("evt"), kv.NoLimit); len(left) != 1 {
			t.Errorf("left: %q", left)
		}
	}
}

func TestDamagedFeedDoesNotBlockMail(t *testing.T) {
	fx := newFixture(t)
	fx.apply(SetEnabled{Login: "anna", Enabled: true})
	fx.publish("a", "b", "c")
	fx.tx.Set(key(eventPrefix, "anna", 2), []byte("noise"))
	fx.wantEvents(Position{}, "a (dropped 1) c")
	fx.tx.Set(feedKey("anna"), []byte("noise"))
	fx.publish("unheard")
	fx.apply(SetEnabled{Login: "anna", Enabled: true})
	fx.publish("d")
	fx.wantEvents(fx.feed().Dropped, "d")
}

func TestStaleProgressConflicts(t *testing.T) {
	fx := newFixture(t)
	fx.apply(AddHook{Login: "anna", URL: "https://a.example", Secret: make([]byte, SecretBytes)})
	_, h, _ := fx.FindHook(HookID{"anna", 1})
	fx.apply(RecordProgress{Hook: h.ID(), Version: h.Version, Position: Position{Number: 7}})
	if _, err := (RecordProgress{Hook: h.ID(), Version: h.Version, Attempts: []Attempt{{Status: 410}}}).Apply(fx.tx, fx.tick()); mail.KindOf(err) != mail.Conflict {
		t.Errorf("the late one: %v", err)
	}
}

func TestURLsThatAreRefusedSayWhy(t *testing.T) {
	for text, reason := range map[string]string{
		"http://a.example/": "https is required", "a.example/in": "not a valid URL; an example is", "https:///in": "not a valid URL; an example is", "https://a.example/?a b": "not a valid URL; an example is",
		"https://me:pw@a.example/": "remove the user name and password", "https://a.example:25/": "port 25", "https://a.example:99999/": "port 99999",
		"https://a.example/" + strings.Repeat("x", maxURLBytes): "too long",
	} {
		if _, err := CheckURL(text); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("%.40s: %v", text, err)
		}
	}
}

func FuzzCursor(f *testing.F) {
	f.Add(Position{Number: 3, At: 1e15}.Cursor("anna"))
	f.Add("ev_vvvvvvvvvvvvvvvvvvvvvvvv")
	f.Fuzz(func(t *testing.T, text string) {
		p, err := ParseCursor("anna", text)
		if err != nil {
			return
		}
		if again, err := ParseCursor("anna", p.Cursor("anna")); err != nil || again != p {
			t.Errorf("%+v comes back as %+v, %v", p, again, err)
		}
		if _, err := ParseCursor("bert", text); err == nil {
			t.Error("it is another account's, too")
		}
	})
}
