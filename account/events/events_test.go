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

// book is rows with one account, anna. Each change takes a second.
type book struct {
	Reader
	t   *testing.T
	tx  *kv.Overlay
	now mail.Time
}

func newBook(t *testing.T) *book {
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	b := &book{t: t, tx: kv.NewOverlay(store.Begin()), now: 1e15}
	b.R = b.tx
	b.account()
	return b
}

// fork is the rows as a backup has them now.
func (b *book) fork() *book {
	other := newBook(b.t)
	var err error
	for k, v := range b.tx.Scan([]byte{0}, []byte{0xff}, &err) {
		other.tx.Set(k, append([]byte{}, v...))
	}
	return other
}

func (b *book) tick() mail.Time { b.now = b.now.Add(time.Second); return b.now }

func (b *book) must(_ any, err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *book) account() {
	b.must(directory.PutAccounts{By: "op", Items: []directory.PutAccount{{Account: directory.Account{Login: "anna"}}}}.Apply(b.tx, b.tick()))
}

func (b *book) do(c Command) { b.t.Helper(); b.must(c.Apply(b.tx, b.tick())) }

func (b *book) tell(names ...string) {
	for _, name := range names {
		all, _, _ := b.All()
		b.must(Tell(b.tx, b.tick(), all, "anna", Event{Kind: Accepted, Message: name}))
	}
}

func (b *book) feed() *Feed {
	b.t.Helper()
	f, err := b.Feed("anna")
	b.must(nil, err)
	return f
}

// want reads on, two at a time and by cursors, and says where it has come.
func (b *book) want(at Place, want string) Place {
	b.t.Helper()
	var got []string
	for more := true; more; {
		p, err := b.Read(b.feed(), at, nil, 2)
		b.must(nil, err)
		for _, e := range p.Events {
			if e.Kind == Gap {
				e.Message = fmt.Sprintf("(%s %d)", e.State, e.Times)
			}
			got = append(got, e.Message)
		}
		at, err = ParseCursor("anna", p.Next.Cursor("anna"))
		b.must(nil, err)
		more = p.More
	}
	if strings.Join(got, " ") != want {
		b.t.Errorf("read %q; want %q", got, want)
	}
	return at
}

func (b *book) expire(keep uint64) {
	c, err := b.Due(Expire{Life: 48 * time.Hour, Keep: keep}, "", b.now)
	b.must(nil, err)
	b.do(c)
}

func TestAReaderGoesOnWhereHeWasAndHearsOfWhatIsMissing(t *testing.T) {
	b := newBook(t)
	b.tell("unheard")
	b.do(Switch{Login: "anna", On: true})
	b.tell("a", "b", "c")
	at := b.want(Place{}, "a b c")
	b.want(at, "")

	b.do(Switch{Login: "anna"})
	b.tell("unheard")
	b.do(Switch{On: true})
	b.tell("d")
	at = b.want(at, "(paused 0) d")

	b.must(nil, Interrupt(b.tx, b.tick()))
	b.tell("e", "f", "g")
	b.expire(2)
	at = b.want(at, "(dropped 2) f g")

	b.now = b.now.Add(50 * time.Hour)
	b.tell("h")
	b.expire(100)
	b.want(at, "h") // he had read all that went
	b.want(Place{}, "(dropped 9) h")
}

func TestAFeedWithoutEventsHearsOfAPauseToo(t *testing.T) {
	for _, ownSwitch := range []bool{false, true} {
		b := newBook(t)
		b.do(Switch{On: true})
		b.do(Pause{On: true})
		b.do(Pause{})
		b.do(Switch{Login: "anna", On: ownSwitch})
		b.tell("a", "b")
		b.want(Place{}, "(paused 0) a b")

		b.must(nil, directory.RemoveAccount{Login: "anna"}.Apply(b.tx, b.tick()))
		b.account() // one that is younger than the pause has missed nothing
		b.tell("c")
		b.want(b.feed().Dropped, "c")
	}
}

func TestACursorFromBeforeARestoreIsKnownAndLosesNothingNew(t *testing.T) {
	for _, since := range []string{"", "x", "x y", "x y z w"} { // fewer than were lost, as many, more
		b := newBook(t)
		b.do(Switch{Login: "anna", On: true})
		b.tell("a", "b", "c")
		early, restored := b.want(Place{}, "a b c"), b.fork()
		b.tell("lost", "lost")
		late := b.want(early, "lost lost")

		restored.now = b.now.Add(time.Hour)
		restored.tell(strings.Fields(since)...)
		restored.want(early, since)
		restored.want(restored.want(late, strings.TrimSpace("(restored 0) "+since)), "")
	}
}

func TestTheNextAccountOfANameGetsNothingOfTheLast(t *testing.T) {
	for _, forgets := range []bool{true, false} { // an older release does not
		b := newBook(t)
		b.do(Add{Login: "anna", URL: "https://a.example", Secret: make([]byte, SecretBytes)})
		b.tell("hers", "hers")
		b.must(nil, directory.RemoveAccount{Login: "anna"}.Apply(b.tx, b.tick()))
		if forgets {
			b.must(nil, Forget(b.tx, "anna"))
		}
		b.account()
		b.tell("unheard")
		f := b.feed()
		if hooks, _ := b.Hooks(f); f.On || len(hooks) > 0 {
			t.Errorf("%+v has %d webhooks", f, len(hooks))
		}
		b.want(f.Dropped, "")
		b.expire(100)
		if left, _ := kv.Keys(b.R, kv.Prefix("evt"), kv.NoLimit); len(left) != 1 {
			t.Errorf("left: %q", left)
		}
	}
}

func TestADamagedFeedKeepsNoMailOut(t *testing.T) {
	b := newBook(t)
	b.do(Switch{Login: "anna", On: true})
	b.tell("a", "b", "c")
	b.tx.Set(key(eventRows, "anna", 2), []byte("noise"))
	b.want(Place{}, "a (dropped 1) c")
	b.tx.Set(feedKey("anna"), []byte("noise"))
	b.tell("unheard")
	b.do(Switch{Login: "anna", On: true})
	b.tell("d")
	b.want(b.feed().Dropped, "d")
}

func TestOfTwoLeadersOneReports(t *testing.T) {
	b := newBook(t)
	b.do(Add{Login: "anna", URL: "https://a.example", Secret: make([]byte, SecretBytes)})
	_, h, _ := b.Find(Which{"anna", 1})
	b.do(Report{Hook: h.Which(), Turn: h.Turn, At: Place{Number: 7}})
	if _, err := (Report{Hook: h.Which(), Turn: h.Turn, Calls: []Call{{Status: 410}}}).Apply(b.tx, b.tick()); mail.KindOf(err) != mail.Conflict {
		t.Errorf("the late one: %v", err)
	}
}

func TestURLsThatAreRefusedSayWhy(t *testing.T) {
	for text, why := range map[string]string{
		"http://a.example/": "https is required", "a.example/in": "not a valid URL; an example is", "https:///in": "not a valid URL; an example is", "https://a.example/?a b": "not a valid URL; an example is",
		"https://me:pw@a.example/": "remove the user name and password", "https://a.example:25/": "port 25", "https://a.example:99999/": "port 99999",
		"https://a.example/" + strings.Repeat("x", maxURL): "too long",
	} {
		if _, err := CheckURL(text); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%.40s: %v", text, err)
		}
	}
}

func FuzzCursor(f *testing.F) {
	f.Add(Place{Number: 3, At: 1e15}.Cursor("anna"))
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
