package learned

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// monday is when the stories begin.
var monday = mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))

// world is a memory in which time passes.
type world struct {
	t   testing.TB
	db  *kv.Store
	now mail.Time
}

func newWorld(t testing.TB) *world {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return &world{t, db, monday}
}

func (w *world) rows() Reader                   { return Reader{w.db} }
func (w *world) pass(d time.Duration)           { w.now = w.now.Add(d) }
func (w *world) must(err error)                 { w.t.Helper(); must(w.t, err) }
func all(mail.Login, mail.Domain) (bool, error) { return true, nil }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// change applies one command, all of it or nothing.
func (w *world) change(apply func(kv.Tx) error) error {
	w.t.Helper()
	tx := w.db.Begin()
	over := kv.NewOverlay(tx)
	err := apply(over)
	if err == nil {
		err = over.Apply()
	}
	if err != nil {
		w.must(tx.Discard())
		return err
	}
	return tx.Commit()
}

func (w *world) learn(c Learn) {
	w.t.Helper()
	w.must(w.change(func(tx kv.Tx) error { return c.Apply(tx, w.now, all) }))
}

// set changes the recipients of jansen.example.
func (w *world) set(c Change) (done Changed, err error) {
	w.t.Helper()
	c.Domain, c.By = "jansen.example", "op"
	err = w.change(func(tx kv.Tx) (err error) { done, err = c.Apply(tx, w.now, "jansen"); return err })
	return done, err
}

// tidy expires all that is due, in stretches, and says how many rows that were.
func (w *world) tidy(look int) (n int) {
	w.t.Helper()
	for after := []byte(nil); ; {
		due, last, err := w.rows().Due(after, w.now, look)
		w.must(err)
		if len(due) > 0 {
			w.must(w.change(func(tx kv.Tx) error {
				did, err := Expire{Keys: due}.Apply(tx, w.now)
				n += did
				return err
			}))
		}
		if after = last; last == nil {
			return n
		}
	}
}

// left counts all rows of the memory.
func (w *world) left() (n int) {
	var err error
	for range w.db.Scan([]byte(Prefix), kv.PrefixEnd([]byte(Prefix)), &err) {
		n++
	}
	w.must(err)
	return n
}

// attempt is one to send to an account, as a node answers and tells of it.
func (w *world) attempt(login mail.Login, who Who) Greeting {
	w.t.Helper()
	m, err := w.rows().Met(login, who, w.now)
	w.must(err)
	g := Greylist(w.now, m)
	if g.News {
		w.learn(Learn{Attempts: []Attempt{{login, who, g.Met}}})
	}
	return g
}

func TestAStrangerPassesAfterFiveMinutesAndStaysKnown(t *testing.T) {
	w := newWorld(t)
	net := WhoSends("", netip.MustParseAddr("192.0.2.17"))
	if g := w.attempt("jansen", net); g.Pass || g.Again != w.now.Add(GreylistDelay) {
		t.Fatalf("the first attempt: %+v", g)
	}
	w.pass(4 * time.Minute)
	if g := w.attempt("jansen", net); g.Pass || g.Again != monday.Add(GreylistDelay) {
		t.Fatalf("too early: %+v", g)
	}
	w.pass(time.Minute)
	if g := w.attempt("jansen", WhoSends("", netip.MustParseAddr("192.0.2.99"))); !g.Pass || g.Met.First != monday {
		t.Fatalf("his neighbour, after five minutes: %+v", g)
	}
	for range 4 { // each mail makes it longer
		w.pass(59 * 24 * time.Hour)
		if w.tidy(1); !w.attempt("jansen", net).Pass {
			t.Fatalf("forgotten after %v", w.now.Sub(monday))
		}
	}
	if w.attempt("devries", net).Pass {
		t.Error("a network is known to an account that had no mail of it")
	}
	w.pass(GreylistLife)
	if w.attempt("jansen", net).Pass {
		t.Error("still known after 60 days without mail")
	}
}

func TestADomainThatPassedAnywhereIsNotDelayed(t *testing.T) {
	w := newWorld(t)
	w.attempt("jansen", "bank.example")
	w.pass(6 * time.Minute)
	w.attempt("jansen", "bank.example")
	if g := w.attempt("devries", "bank.example"); !g.Pass || g.Met.First != monday {
		t.Errorf("%+v", g)
	}
}

func TestWhoTriesTooLateBeginsAnew(t *testing.T) {
	w := newWorld(t)
	w.attempt("jansen", "slow.example")
	w.pass(GreylistRetry)
	if w.attempt("jansen", "slow.example").Pass {
		t.Error("passed more than a day later")
	}
	w.pass(24 * time.Hour)
	if !w.attempt("jansen", "slow.example").Pass {
		t.Error("a daily report did not pass on the second day")
	}
}

// Two nodes tell of one sender in any order.
func TestTheOrderOfNodesDoesNotMatter(t *testing.T) {
	a, b := Met{First: 100, Last: 500, Passed: 500}, Met{First: 90, Last: 90}
	if a.With(b) != b.With(a) || a.With(b) != (Met{90, 500, 500}) {
		t.Errorf("%+v and %+v", a.With(b), b.With(a))
	}
	old := Met{First: 100, Last: 100}
	late := Met{First: old.Until() + 1, Last: old.Until() + 1}
	if old.With(late) != late || late.With(old) != late {
		t.Errorf("%+v and %+v", old.With(late), late.With(old))
	}
}

func (w *world) heard(local string, s Standing, words string) {
	w.t.Helper()
	w.learn(Learn{Addresses: []Address{{"jansen", "jansen.example", local, Heard{s, w.now, w.now, words}}}})
}

func (w *world) recipient(a mail.Address) Recipient {
	w.t.Helper()
	r, err := w.rows().Recipient("jansen", a, w.now)
	w.must(err)
	return r
}

func TestNoSuchUserIsLookedAtAgainAfterEightHours(t *testing.T) {
	w := newWorld(t)
	w.heard("piet", Unknown, "550 5.1.1 no piet here")
	if r := w.recipient(`"Piet"@jansen.example`); r.Standing() != Unknown || r.Heard.Words != "550 5.1.1 no piet here" || r.Heard.Since != monday {
		t.Errorf("%+v", r)
	}
	if r := w.recipient("piet+news@jansen.example"); r.Standing() != Unasked {
		t.Errorf("what a plus sign means is the customer's business: %+v", r)
	}
	w.pass(UnknownLife)
	if r := w.recipient("piet@jansen.example"); r.Standing() != Unasked {
		t.Errorf("%+v", r)
	}
	w.heard("piet", Known, "")
	w.pass(KnownLife - 1)
	if r := w.recipient("piet@jansen.example"); r.Standing() != Known {
		t.Errorf("%+v", r)
	}
}

func TestAServerThatTakesEverythingIsRememberedForHours(t *testing.T) {
	w := newWorld(t)
	show := func(h Habit) {
		w.learn(Learn{Shown: []Shown{{"jansen", "jansen.example", Server{h, w.now, w.now, ""}}}})
	}
	show(TakesAll)
	if h := w.recipient("a@jansen.example").Domain.Server.Habit; h != TakesAll {
		t.Error(h)
	}
	w.pass(TakesAllLife)
	if h := w.recipient("a@jansen.example").Domain.Server.Habit; h != Answers {
		t.Error(h)
	}
	show(Silent)
	show(Answers)
	if n := w.left(); n != 0 {
		t.Errorf("%d rows say that there is nothing to say", n)
	}
}

func TestACustomerResetsWhatHisServerSaid(t *testing.T) {
	w := newWorld(t)
	w.heard("piet", Unknown, "")
	w.heard("klaas", Unknown, "")
	if done, err := w.set(Change{Forget: []string{"piet", "nobody"}}); err != nil || done.Forgotten != 1 {
		t.Fatal(done, err)
	}
	if p, k := w.recipient("piet@jansen.example"), w.recipient("klaas@jansen.example"); p.Standing() != Unasked || k.Standing() != Unknown {
		t.Errorf("%+v %+v", p, k)
	}
	if _, err := w.set(Change{ForgetAll: true}); err != nil {
		t.Fatal(err)
	}
	if k := w.recipient("klaas@jansen.example"); k.Standing() != Unasked {
		t.Errorf("%+v", k)
	}
	w.pass(time.Second)
	w.heard("klaas", Unknown, "")
	if k := w.recipient("klaas@jansen.example"); k.Standing() != Unknown {
		t.Errorf("heard after the reset: %+v", k)
	}
}

func TestAListOutweighsTheServer(t *testing.T) {
	w := newWorld(t)
	w.heard("piet", Unknown, "")
	var long []string
	for i := range 5000 {
		long = append(long, fmt.Sprintf("user%d", i*7%5000))
	}
	if done, err := w.set(Change{Replace: true, Add: append(long, "piet", "piet")}); err != nil || done.Listed != 5001 {
		t.Fatal(done, err)
	}
	for _, a := range []mail.Address{"piet", "user0", "user4999", "user77"} {
		if r := w.recipient(a + "@jansen.example"); r.Standing() != Known || !r.Listed {
			t.Errorf("%s: %+v", a, r)
		}
	}
	if r := w.recipient("user@jansen.example"); r.Listed {
		t.Errorf("a part of a name is listed")
	}
	if done, err := w.set(Change{Remove: []string{"user77", "nobody"}, Add: []string{"a", "zz", "user78x", "user78"}}); err != nil || done != (Changed{Added: 3, Removed: 1, Listed: 5003}) {
		t.Error(done, err)
	}
	if d := w.recipient("x@jansen.example").Domain.List; d.Addresses != 5003 || d.By != "op" {
		t.Errorf("%+v", d)
	}
	if _, err := w.set(Change{Replace: true}); err != nil || w.recipient("user0@jansen.example").Listed {
		t.Error("the list is not gone", err)
	}
	if s, _ := w.rows().Sizes(); s.Listed != 0 {
		t.Errorf("%+v", s)
	}
}

// Whatever is added and removed one by one, the list is what a set would be.
func TestAListIsASet(t *testing.T) {
	tier.NoRace(t)
	w := newWorld(t)
	rng, have := newRand(t), map[string]bool{}
	for range 300 {
		var c Change
		for range rng.IntN(40) {
			c.Add = append(c.Add, fmt.Sprint("name", rng.IntN(500)))
		}
		for range rng.IntN(40) {
			c.Remove = append(c.Remove, fmt.Sprint("name", rng.IntN(500)))
		}
		done, err := w.set(c)
		w.must(err)
		for _, l := range c.Add {
			have[l] = true
		}
		for _, l := range c.Remove {
			delete(have, l)
		}
		if done.Listed != len(have) {
			t.Fatalf("%d are listed; there must be %d", done.Listed, len(have))
		}
	}
	for i := range 500 {
		local := fmt.Sprint("name", i)
		if is := w.recipient(mail.Address(local + "@jansen.example")).Listed; is != have[local] {
			t.Errorf("%s: %v", local, is)
		}
	}
}

func TestWhoTriesManyNamesIsHeld(t *testing.T) {
	w := newWorld(t)
	net := Network(netip.MustParseAddr("2001:db8:1:2:3::4"))
	tried := func(known, unknown uint32) bool {
		w.learn(Learn{Tries: []Tries{{Of: net.String(), Known: known, Unknown: unknown}}})
		v, err := w.rows().TriedBy(net)
		w.must(err)
		return v.TooMany(w.now, HarvestNetwork)
	}
	if tried(0, 9) {
		t.Error("held after nine")
	}
	if !tried(0, 1) {
		t.Error("not held after ten")
	}
	if tried(100, 0) {
		t.Error("a newsletter with some old addresses is held")
	}
	if !tried(0, 45) {
		t.Error("not held with more than one unknown for two known")
	}
	w.pass(HarvestWindow + HarvestWindow/2)
	if v, _ := w.rows().TriedBy(net); !v.TooMany(w.now, HarvestNetwork) {
		t.Error("half of the last hour is forgotten at once")
	}
	w.pass(HarvestWindow / 2)
	if v, _ := w.rows().TriedBy(net); v.TooMany(w.now, HarvestNetwork) {
		t.Error("held after two hours")
	}
}

func TestWhatIsPastItsLifeLeavesInStretches(t *testing.T) {
	w := newWorld(t)
	w.heard("piet", Unknown, "")
	w.heard("klaas", Known, "")
	w.attempt("jansen", "192.0.2.0/24")
	w.attempt("jansen", "bank.example")
	w.learn(Learn{Tries: []Tries{{Of: "192.0.2.0/24", Unknown: 1}}, Taught: []Taught{{Login: "jansen", Marks: []uint64{1, 2}}, {Login: "jansen", Marks: []uint64{2}}}})
	w.pass(6 * time.Minute)
	w.attempt("jansen", "bank.example")
	if n := w.tidy(1); n != 0 {
		t.Errorf("%d rows left before their time", n)
	}
	w.pass(GreylistRetry)
	if n := w.tidy(3); n != 4 { // piet, the network as a sender and as one who tries, the bank before it passed
		t.Errorf("%d rows left after a day; expected 4", n)
	}
	if s, _ := w.rows().Sizes(); s != (Sizes{Met: 1, Heard: 1, Words: 2 + 2}) {
		t.Errorf("%+v", s)
	}
	w.pass(wordLife * day)
	w.tidy(2)
	if s, _ := w.rows().Sizes(); s != (Sizes{}) {
		t.Errorf("%+v", s)
	}
}

func TestAnAccountLeavesWithAllThatWasKnown(t *testing.T) {
	w := newWorld(t)
	_, err := w.set(Change{Replace: true, Add: []string{"piet"}})
	w.must(err)
	w.heard("klaas", Known, "")
	w.attempt("jansen", "192.0.2.0/24")
	w.learn(Learn{Taught: []Taught{{Login: "jansen", Marks: []uint64{1}}, {Login: "jansen2", Marks: []uint64{1}}}})
	remove := func(tx kv.Tx) error {
		if err := LeaveDomain(tx, w.now, "jansen", "jansen.example"); err != nil {
			return err
		}
		return Leave(tx, "jansen")
	}
	w.must(w.change(remove))
	if n := w.tidy(2); n < 6 || w.left() != 5+1 { // jansen2's word, lesson, vocabulary, change, the sizes; and the mark, that leaves in the next round
		t.Errorf("%d rows left, and %d are there", n, w.left())
	}
	if w.tidy(100); w.left() != 5 {
		t.Errorf("%d rows are there", w.left())
	}

	// Another of that name comes before all rows have gone.
	w.heard("klaas", Known, "")
	w.must(w.change(remove))
	w.must(w.change(func(tx kv.Tx) error { return Enter(tx, w.now, "jansen") }))
	if w.left() != 5 {
		t.Errorf("%d rows are there", w.left())
	}
}

// say tells what jansen says of a message.
func (w *world) say(marks []uint64, spam, back bool) error {
	w.t.Helper()
	return w.change(func(tx kv.Tx) error {
		return (&Learn{Taught: []Taught{{Login: "jansen", Marks: marks, Spam: spam, Back: back}}}).Apply(tx, w.now, all)
	})
}

func TestAMessageCountsOnceAndAsWhatWasSaidLast(t *testing.T) {
	w := newWorld(t)
	order, other := []uint64{1, 10, 20}, []uint64{1, 10, 30}
	counts := func(when string, want ...Word) {
		t.Helper()
		var c Words
		w.must(c.Follow(w.rows(), "jansen"))
		for _, word := range want {
			if spam, ham := c.Count(word.Feature); spam != word.Spam || ham != word.Ham {
				t.Errorf("%s: word %d has %d, %d; expected %+v", when, word.Feature, spam, ham, word)
			}
		}
	}
	refused := func(err error) {
		t.Helper()
		if mail.KindOf(err) != mail.NotFound {
			t.Errorf("what was not taught is taken back: %v", err)
		}
	}
	w.must(w.say(other, false, false))
	refused(w.say(order, true, true))
	refused(w.say(other, true, true))
	counts("nothing was taught as spam", Word{1, 0, 1}, Word{10, 0, 1}, Word{20, 0, 0})
	for range 3 {
		w.must(w.say(order, true, false))
	}
	counts("three times spam", Word{1, 1, 1}, Word{10, 1, 1}, Word{20, 1, 0})
	w.must(w.say(order, false, false))
	counts("no, it was wanted", Word{1, 0, 2}, Word{10, 0, 2}, Word{20, 0, 1})
	refused(w.say(order, true, true))
	w.must(w.say(order, false, true))
	refused(w.say(order, false, true))
	counts("taken back", Word{1, 0, 1}, Word{10, 0, 1}, Word{20, 0, 0}, Word{30, 0, 1})

	// Who says it again after weeks is remembered for as long from then on.
	w.must(w.say(order, true, false))
	w.pass((wordLifeOnce - 1) * day)
	w.must(w.say(order, true, false))
	w.pass((wordLifeOnce - 1) * day)
	w.tidy(100)
	counts("said again", Word{1, 1, 1}, Word{20, 1, 0}, Word{30, 0, 0})
	w.must(w.say(order, true, true))
	counts("taken back in time", Word{1, 0, 1}, Word{10, 0, 1}, Word{20, 0, 0})

	// When it is forgotten it is new, whether its rows have been deleted or not.
	w.must(w.say(order, true, false))
	w.pass(wordLifeOnce * day)
	refused(w.say(order, true, true))
	w.must(w.say(order, true, false))
	counts("forgotten and taught", Word{20, 1, 0})
}

func TestWhereTheWordsAreFullLessonsStillCountOnce(t *testing.T) {
	tier.NoRace(t)
	w := newWorld(t)
	marks := func(from int) (out []uint64) {
		for i := range MaxLesson {
			out = append(out, uint64(from*MaxLesson+i))
		}
		return out
	}
	for i := range MaxWordsAccount / MaxLesson {
		w.must(w.say(marks(i), true, false))
	}
	v, err := w.rows().Vocabulary("jansen")
	if w.must(err); v.Words != MaxWordsAccount*9/10 {
		t.Errorf("%d words; a tenth of %d must be left", v.Words, MaxWordsAccount)
	}
	for range 2 {
		w.must(w.say([]uint64{1, 1 << 60}, true, false)) // knows one of its words
	}
	var c Words
	w.must(c.Follow(w.rows(), "jansen"))
	if spam, _ := c.Count(1); spam != 2 {
		t.Errorf("word 1 counts %d times; it is in 2 messages", spam)
	}
	for i := v.Words + 1; i < MaxWordsAccount && err == nil; i++ {
		err = w.say([]uint64{2, uint64(i) << 32}, true, false)
	}
	w.must(err)
	if err := w.say([]uint64{3}, true, false); mail.KindOf(err) != mail.Limit {
		t.Errorf("one more than can be remembered: %v", err)
	}
	w.must(w.say([]uint64{1, 1 << 60}, false, false)) // is remembered, and may change
}

// Whatever is taught, taught again, and taken back: words have the sums of what stands.
func TestACopyOfWordsFollows(t *testing.T) {
	w := newWorld(t)
	rng, have := newRand(t), map[uint64]Word{}
	var near, far Words
	same := func(c *Words) {
		t.Helper()
		w.must(c.Follow(w.rows(), "jansen"))
		for f := range uint64(3000) {
			if spam, ham := c.Count(f); spam != have[f].Spam || ham != have[f].Ham {
				t.Fatalf("word %d: %d, %d; expected %+v", f, spam, ham, have[f])
			}
		}
	}
	messages, says := make([][]uint64, 60), make([]string, 60)
	for i := range messages {
		messages[i] = []uint64{uint64(3000 + i)} // no two are the same
		for range rng.IntN(100) {
			messages[i] = append(messages[i], rng.Uint64N(3000))
		}
	}
	for i := range 300 {
		m := rng.IntN(len(messages))
		as := [...]string{"spam", "ham"}[rng.IntN(2)]
		back := rng.IntN(3) == 0
		if err := w.say(messages[m], as == "spam", back); (err != nil) != (back && says[m] != as) {
			t.Fatalf("%s, back %v, after %q: %v", as, back, says[m], err)
		} else if err == nil {
			says[m] = as
			if back {
				says[m] = ""
			}
		}
		clear(have)
		for m, as := range says {
			for _, f := range messages[m] {
				switch h := have[f]; as {
				case "spam":
					have[f] = Word{f, h.Spam + 1, h.Ham}
				case "ham":
					have[f] = Word{f, h.Spam, h.Ham + 1}
				}
			}
		}
		if same(&near); i%40 == 0 {
			same(&far)
		}
	}
	lessons := 0
	for _, as := range says {
		if as != "" {
			lessons++
		}
	}
	if v, err := w.rows().Vocabulary("jansen"); err != nil || v.Words != len(have)+lessons {
		t.Error(v, err, len(have), lessons)
	}
	w.pass(wordLifeOnce * day)
	w.tidy(50)
	for f, h := range have {
		if h.Spam+h.Ham == 1 {
			delete(have, f)
		}
	}
	same(&near)
	same(&far)
}

func TestWhatIsAboutNobodyIsNotLearned(t *testing.T) {
	w := newWorld(t)
	c := Learn{Attempts: []Attempt{{"gone", "192.0.2.0/24", Met{First: 1, Last: 1}}}, Addresses: []Address{{Login: "gone", Domain: "x.example", Local: "a"}},
		Taught: []Taught{{Login: "gone", Marks: []uint64{1}}}, Tries: []Tries{{Login: "gone", Of: "x.example", Unknown: 1}}}
	w.must(w.change(func(tx kv.Tx) error {
		return c.Apply(tx, w.now, func(mail.Login, mail.Domain) (bool, error) { return false, nil })
	}))
	if w.left() != 0 {
		t.Errorf("%d rows", w.left())
	}
}

func TestTheWayBackForgetsEverything(t *testing.T) {
	w := newWorld(t)
	for i := range 30 {
		w.attempt("jansen", Who(fmt.Sprintf("192.0.%d.0/24", i)))
	}
	var steps []int
	for w.left() > 0 {
		w.must(w.change(func(tx kv.Tx) error {
			n, err := Wipe(tx, 20)
			steps = append(steps, n)
			return err
		}))
	}
	if !slices.Equal(steps, []int{20, 11}) {
		t.Error(steps)
	}
}
