package history

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// book is a history in memory, with a clock and a log of its own.
type book struct {
	t     *testing.T
	db    *kv.Store
	now   mail.Time
	index uint64
}

func newBook(t *testing.T) *book {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), Logger: silent{}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return &book{t: t, db: db, now: begin}
}

// command lets one be applied; its ID.
func (b *book) command(do func(w *Writer) error) mail.ID {
	b.t.Helper()
	b.index++
	tx := b.db.Begin()
	w := Writer{Tx: tx, Now: b.now, Step: mail.NewID(b.index, 0), Last: mail.NewID(b.index, 0) - 1}
	if err := do(&w); err != nil {
		b.t.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		b.t.Fatal(err)
	}
	return w.Step
}

func (b *book) arrived(a Attempt) mail.ID {
	b.t.Helper()
	return b.command(func(w *Writer) error { return w.Arrived(w.Step, &a) })
}

func (b *book) left(login mail.Login, id mail.ID, all ...Event) {
	b.t.Helper()
	b.command(func(w *Writer) error {
		for _, e := range all {
			if err := w.Left(login, id, e); err != nil {
				return err
			}
		}
		return nil
	})
}

func (b *book) note(all ...Attempt) mail.ID {
	b.t.Helper()
	return b.command(func(w *Writer) error { return w.Note(w.Step, Note{all}) })
}

func (b *book) pass(d time.Duration) { b.now = b.now.Add(d) }

// search gives all that a query finds, in pages of a few.
func (b *book) search(q Query) (out []Entry) {
	b.t.Helper()
	for at := (Cursor{}); ; {
		p, err := Reader{b.db}.Search(&q, at, 3)
		if err != nil || p.Damaged > 0 || len(p.Entries) > 3 {
			b.t.Fatalf("%+v, %v", p, err)
		}
		out = append(out, p.Entries...)
		if at = p.Next; !p.More {
			return out
		}
	}
}

// told is what entries say, in short.
func told(all []Entry) string {
	var out []string
	for _, e := range all {
		s := fmt.Sprintf("%s>%s %s", e.From.Local(), e.Login, e.State)
		if e.Times > 0 {
			s += fmt.Sprint(" x", e.Times)
		}
		out = append(out, s)
	}
	return strings.Join(out, "; ")
}

func (b *book) finds(q Query, want string) {
	b.t.Helper()
	if got := told(b.search(q)); got != want {
		b.t.Errorf("%+v finds\n%s\nwant\n%s", q, got, want)
	}
}

func (b *book) expire(life time.Duration, limit int) (rows int) {
	b.t.Helper()
	c := Expire{Life: life, Limit: limit}
	for {
		var got Dropped
		b.command(func(w *Writer) (err error) { got, err = w.Expire(c); return err })
		if rows += got.Rows; !got.More {
			return rows
		}
		c.After = got.After
	}
}

func (b *book) rows() (n int) {
	var err error
	for range b.db.Scan([]byte("H"), []byte("I"), &err) {
		n++
	}
	if err != nil {
		b.t.Fatal(err)
	}
	return n
}

func letter(from string, login mail.Login, to ...mail.Address) Attempt {
	if to == nil {
		to = []mail.Address{mail.Address("info@" + login + ".example")}
	}
	return Attempt{Login: login, From: mail.Address(from + "@shop.example"), To: to, Client: netip.MustParseAddr("192.0.2.1"), Size: 100}
}

func TestADayAtTheHelpDesk(t *testing.T) {
	b := newBook(t)
	first := b.arrived(letter("anna", "jansen"))
	b.pass(time.Second)
	b.left("jansen", first, Event{What: Delivered, By: "mail.jansen.example", Words: "250 thanks"})
	grey := letter("bert", "jansen")
	grey.Verdict, grey.Reason, grey.Ago = Defer, "unknown server", 500_000
	b.note(grey)
	b.pass(5 * time.Minute)
	b.arrived(letter("bert", "jansen"))
	held := letter("carla", "devries", "Piet@DeVries.example")
	held.Verdict = Quarantine
	kept := b.arrived(held)
	b.finds(Query{Login: "jansen"}, "bert>jansen waiting; bert>jansen refused; anna>jansen delivered")
	b.finds(Query{All: true}, "carla>devries quarantined; bert>jansen waiting; bert>jansen refused; anna>jansen delivered")
	b.finds(Query{}, "") // what is nobody's
	b.finds(Query{All: true, To: NewPattern("piet@devries.example")}, "carla>devries quarantined")
	b.finds(Query{All: true, To: NewPattern("PIET")}, "carla>devries quarantined")
	b.finds(Query{All: true, Whom: NewPattern("PIET")}, "carla>devries quarantined")
	b.finds(Query{All: true, Whom: NewPattern("carla")}, "carla>devries quarantined")
	b.finds(Query{All: true, Whom: NewPattern("carla"), To: NewPattern("jansen")}, "")
	b.finds(Query{All: true, From: NewPattern("@shop.example"), Verdicts: 1 << Defer}, "bert>jansen refused")
	b.finds(Query{All: true, Domain: "jansen.example", State: StateDelivered}, "anna>jansen delivered")
	b.finds(Query{All: true, Until: begin.Add(time.Minute)}, "bert>jansen refused; anna>jansen delivered")
	b.finds(Query{Login: "jansen", Since: begin.Add(time.Minute)}, "bert>jansen waiting")
	b.finds(Query{All: true, Client: netip.MustParsePrefix("192.0.2.0/28"), State: StateRefused}, "bert>jansen refused")
	b.finds(Query{All: true, Client: netip.MustParsePrefix("192.0.3.0/24")}, "")
	b.pass(time.Hour)
	b.left("devries", kept, Event{What: Released, By: "op"}, Event{What: Delivered, Words: "250 ok"})
	way, err := Reader{b.db}.Way(Place{ID: kept}, "")
	if err != nil || len(way) != 1 || way[0].State != StateDelivered || len(way[0].Events) != 2 ||
		way[0].Events[0].What != Released || way[0].Events[0].By != "op" || way[0].Events[1].At != b.now || way[0].To[0] != "Piet@DeVries.example" {
		t.Errorf("%+v, %v", way, err)
	}
}

// One message has a row for each account that it goes to, and each its own end.
func TestAMessageForTwoCustomers(t *testing.T) {
	b := newBook(t)
	id := b.command(func(w *Writer) error {
		for _, login := range []mail.Login{"a", "ab"} {
			a := letter("x", login)
			if err := w.Arrived(w.Step, &a); err != nil {
				return err
			}
		}
		return nil
	})
	b.left("ab", id, Event{What: Returned, Words: "550 no such user"})
	b.finds(Query{All: true}, "x>a waiting; x>ab returned")
	b.finds(Query{Login: "a"}, "x>a waiting")
	way, err := Reader{b.db}.Way(Place{ID: id}, "")
	if got := told(way); got != "x>a waiting; x>ab returned" || err != nil {
		t.Error(got, err)
	}
}

func TestTheStateIsThatOfWhoHasMostToTell(t *testing.T) {
	ann, bob := []mail.Address{"ann@a.example"}, []mail.Address{"bob@a.example"}
	for _, c := range []struct {
		verdict Verdict
		events  []Event
		want    State
	}{
		{Accept, nil, StateWaiting},
		{Tag, []Event{{What: Delivered}}, StateDelivered},
		{Accept, []Event{{What: Delivered, To: ann}}, StateWaiting},
		{Accept, []Event{{What: Delivered, To: ann}, {What: Returned, To: bob}}, StateReturned},
		{Accept, []Event{{What: Delivered, To: ann}, {What: Removed}}, StateRemoved},
		{Accept, []Event{{What: Removed}, {What: Restored}}, StateWaiting},
		{Accept, []Event{{What: Delivered, To: ann}, {What: Returned}, {What: Restored}, {What: Delivered}}, StateDelivered},
		{Accept, []Event{{What: Removed}, {What: Purged}}, StateRemoved},
		{Quarantine, nil, StateQuarantined},
		{Quarantine, []Event{{What: Released}}, StateWaiting},
		{Quarantine, []Event{{What: Expired}}, StateExpired},
		{Accept, []Event{{What: Quarantined, To: ann}, {What: Delivered, To: bob}}, StateQuarantined},
		{Accept, []Event{{What: Quarantined, To: ann}, {What: Delivered, To: bob}, {What: Released, To: ann}, {What: Delivered, To: ann}}, StateDelivered},
		{Reject, nil, StateRefused},
		{Defer, nil, StateRefused},
	} {
		b := newBook(t)
		a := letter("x", "a", ann[0], bob[0])
		a.Verdict = c.verdict
		id := b.arrived(a)
		b.left("a", id, c.events...)
		for s := StateWaiting; s <= StateRefused; s++ {
			if n := len(b.search(Query{Login: "a", State: s})); n != 0 != (s == c.want) {
				t.Errorf("%s, %+v: found %d as %s, want it %s", c.verdict, c.events, n, s, c.want)
			}
		}
	}
}

func TestWhatIsOldLeavesAndNothingElse(t *testing.T) {
	for _, limit := range []int{1, 7, MaxExpired} {
		b := newBook(t)
		for i := range 60 {
			login := mail.Login(fmt.Sprint("c", i%7))
			id := b.arrived(letter(fmt.Sprint("m", i), login))
			b.left(login, id, Event{What: Delivered})
			refused := letter("r", login)
			refused.Verdict = Reject
			b.note(refused, refused)
			b.pass(time.Hour)
		}
		all := b.rows()
		if ok, err := (Reader{b.db}).Expirable(b.now, 60*time.Hour+time.Second); ok || err != nil {
			t.Error("something is to expire:", err)
		}
		if n := b.expire(61*time.Hour, limit); n != 0 || b.rows() != all {
			t.Errorf("%d rows left before their time", n)
		}
		b.expire(20*time.Hour, limit) // of the last 20 hours 20 are left: the one on the edge goes
		if got := len(b.search(Query{All: true})); got != 3*19 || b.rows() != 7*19 {
			t.Errorf("limit %d: %d attempts are left in %d rows, want %d in %d", limit, got, b.rows(), 3*19, 7*19)
		}
		if b.expire(time.Microsecond, limit); b.rows() != 0 {
			t.Errorf("limit %d: %d rows are left for ever", limit, b.rows())
		}
	}
}

func TestTheHistoryLeavesWithItsAccount(t *testing.T) {
	b := newBook(t)
	id := b.arrived(letter("old", "jansen"))
	b.left("jansen", id, Event{What: Delivered})
	b.arrived(letter("other", "jansens"))
	b.command(func(w *Writer) error { return w.Forget("jansen") })
	b.command(func(w *Writer) error { return w.Forget("nobody") })
	now := b.arrived(letter("new", "jansen")) // another customer
	b.finds(Query{Login: "jansen"}, "new>jansen waiting")
	b.finds(Query{All: true}, "new>jansen waiting; other>jansens waiting")
	if way, err := (Reader{b.db}).Way(Place{ID: id}, ""); len(way) != 0 || err != nil {
		t.Error(told(way), err)
	}
	if way, err := (Reader{b.db}).Way(Place{ID: now}, ""); len(way) != 1 || err != nil {
		t.Error(told(way), err)
	}
	if ok, err := (Reader{b.db}).Expirable(b.now, time.Hour); !ok || err != nil {
		t.Error("nobody is told to clean up:", err)
	}
	if b.expire(time.Hour, 1); b.rows() != 4 {
		t.Errorf("%d rows are left; want two for each of two attempts", b.rows())
	}
	b.finds(Query{Login: "jansen"}, "new>jansen waiting")
}

// A row that does not decode, or is lost, hides nothing but itself.
func TestDamageHidesNothingElse(t *testing.T) {
	b := newBook(t)
	var ids []mail.ID
	for i := range 9 {
		ids = append(ids, b.arrived(letter(fmt.Sprint("m", i), "jansen")))
		b.arrived(letter("x", "other"))
	}
	b.command(func(w *Writer) error {
		for _, i := range []int{0, 4, 5, 8} {
			if err := w.Tx.Delete(attemptKey("jansen", Place{ID: ids[i]})); err != nil {
				return err
			}
		}
		return w.Tx.Set(attemptKey("jansen", Place{ID: ids[2]}), []byte("rubbish"))
	})
	p, err := Reader{b.db}.Search(&Query{Login: "jansen"}, Cursor{}, 100)
	if got := told(p.Entries); err != nil || got != "m7>jansen waiting; m6>jansen waiting; m3>jansen waiting; m1>jansen waiting" || p.More {
		t.Error(got, p.More, err)
	}
}

func TestANoteIsBounded(t *testing.T) {
	b := newBook(t)
	for name, c := range map[string]Note{
		"accepted": {[]Attempt{{Login: "a"}}},
		"many":     {make([]Attempt, MaxAttempts+1)},
		"named":    {[]Attempt{{Verdict: Reject, To: make([]mail.Address, MaxNamed+1)}}},
		"NUL":      {[]Attempt{{Verdict: Reject, Login: "a\x00b"}}},
	} {
		b.command(func(w *Writer) error {
			if err := w.Note(w.Step, c); mail.KindOf(err) != mail.Invalid {
				t.Errorf("%s: %v", name, err)
			}
			return nil
		})
	}
	if b.rows() != 0 {
		t.Error("something was written")
	}
	b.note(Attempt{Verdict: Reject, From: "x@a.example", Reason: strings.Repeat("é", 1000), Ago: -5}, Attempt{Verdict: Reject, From: "y@a.example", Ago: 1 << 60})
	all := b.search(Query{})
	if len(all) != 2 || len(all[1].Reason) != MaxWordsBytes || all[1].At != b.now || all[0].At != b.now-MaxAgo {
		t.Errorf("%+v", all)
	}
}

// What is drawn at random is found as a plain search through a list finds it.
func TestSearchesFindWhatAListHas(t *testing.T) {
	tier.NoRace(t)
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 1))
		b := newBook(t)
		var list []Entry
		logins := []mail.Login{"", "a", "ab", "b", "c"}
		for range 150 {
			b.pass(time.Duration(rng.IntN(100)) * time.Second)
			n := 1 + rng.IntN(3)
			if rng.IntN(2) == 0 { // a message for some accounts
				rng.Shuffle(len(logins), func(i, j int) { logins[i], logins[j] = logins[j], logins[i] })
				b.command(func(w *Writer) error {
					for _, login := range logins[:n] {
						a := letter(fmt.Sprint("s", rng.IntN(4)), login)
						a.Verdict = Verdict(rng.IntN(3))
						list = append(list, Entry{Attempt: a, Place: Place{ID: w.Step}, At: b.now, State: beginning(a.Verdict)})
						if err := w.Arrived(w.Step, &a); err != nil {
							return err
						}
					}
					return nil
				})
				continue
			}
			var all []Attempt
			for range n {
				a := letter(fmt.Sprint("s", rng.IntN(4)), logins[rng.IntN(len(logins))])
				a.Verdict, a.Ago = Reject, rng.Int64N(MaxAgo)
				all = append(all, a)
			}
			id := b.note(all...)
			for i, a := range all {
				list = append(list, Entry{Attempt: a, Place: Place{id, uint16(n - i)}, At: b.now - mail.Time(a.Ago), State: StateRefused})
			}
		}
		slices.SortFunc(list, func(a, b Entry) int {
			return cmp.Or(cmp.Compare(b.Place.ID, a.Place.ID), cmp.Compare(a.Login, b.Login), cmp.Compare(a.Place.N, b.Place.N))
		})
		for range 60 {
			q := Query{All: rng.IntN(2) == 0, Login: logins[rng.IntN(len(logins))], State: State(rng.IntN(3)) * StateWaiting}
			if rng.IntN(2) == 0 {
				q.From = NewPattern(fmt.Sprintf("s%d@shop.example", rng.IntN(4)))
			}
			if rng.IntN(2) == 0 {
				q.Since = begin.Add(time.Duration(rng.IntN(9000)) * time.Second)
			}
			if rng.IntN(2) == 0 {
				q.Until = begin.Add(time.Duration(rng.IntN(9000)) * time.Second)
			}
			var want []Entry
			for _, e := range list {
				if (q.All || e.Login == q.Login) && (q.From.any() || q.From.Whole() == e.From) && e.At >= q.Since && (q.Until == 0 || e.At <= q.Until) && (q.State == AnyState || q.State == e.State) {
					e.Ago = 0
					want = append(want, e)
				}
			}
			if got := b.search(q); !reflect.DeepEqual(got, want) {
				t.Fatalf("seed %d: %+v finds\n%s\nwant\n%s", seed, q, told(got), told(want))
			}
		}
	}
}

func TestAPatternIsWrittenAsPeopleWriteIt(t *testing.T) {
	for _, c := range []struct {
		text, yes, no string
	}{
		{"", "any@a.example", "-"},
		{"Anna@A.example", "anna@a.example", "joanna@a.example"},
		{"<anna@a.example>", "anna@a.example", "x@a.example"},
		{"@a.example", "anna@a.example", "anna@ba.example"},
		{"anna", "joanna@a.example", "ann@a.example"},
		{"anna@", "joanna@a.example", "anna.b@a.example"},
		{"a*@a.example", "anna@a.example", "banna@a.example"},
		{"*news*letter*", "my-newsletter@a.example", "letternews@a.example"},
		{"<>", "", "a@a.example"},
		{"MAILER-DAEMON", "", "mailer-daemon@a.example"},
	} {
		p := NewPattern(c.text)
		if !p.any() && !p.match([]byte(c.yes)) || !p.any() && p.match([]byte(c.no)) {
			t.Errorf("%q: matches %q: %v, and %q: %v", c.text, c.yes, p.match([]byte(c.yes)), c.no, p.match([]byte(c.no)))
		}
	}
}

func TestAPlaceIsReadAsItIsWritten(t *testing.T) {
	for _, p := range []Place{{ID: 77}, {77, 1}, {mail.NewID(1<<40, 5), 65535}} {
		if got, err := ParsePlace(strings.ToLower(p.String())); got != p || err != nil {
			t.Errorf("%s: %v, %v", p, got, err)
		}
	}
	for _, s := range []string{"", "x", "000000000S002-", "000000000S002-0", "000000000S002-65536", "000000000S002--1"} {
		if p, err := ParsePlace(s); err == nil {
			t.Errorf("%q is taken for %s", s, p)
		}
	}
}

func FuzzRow(f *testing.F) {
	a := usual(3, "jansen")
	f.Add(encode(&a, begin))
	a.Times, a.Bits, a.Over = 7, 24, 9
	f.Add(encode(&a, begin))
	f.Add(append(encode(&a, begin)[:len(encode(&a, begin))-3], 1, 18, 24)) // stands for -1
	f.Add(encodeEvent(&Event{At: begin, What: Delivered, To: a.To, Before: begin, Why: "no answer"}))
	f.Add(encodeEvent(&Event{At: begin, What: Returned, To: a.To, By: "x", Words: "550 no"}))
	f.Add([]byte{form, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, v []byte) {
		q := Query{To: NewPattern("x"), Domain: "a.example", Client: netip.MustParsePrefix("192.0.2.0/24")}
		s := search{q: &q, domain: "a.example"}
		s.match(v)
		timeOf(v)
		stateAtOnce(v, [][]byte{v})
		if a, at, err := decode(v); err == nil {
			if b, again, err := decode(encode(&a, at)); err != nil || again != at || !reflect.DeepEqual(a, b) {
				t.Errorf("%+v came back as %+v, %v", a, b, err)
			}
		}
		if e, err := decodeEvent(v); err == nil {
			if b, err := decodeEvent(encodeEvent(&e)); err != nil || !reflect.DeepEqual(e, b) {
				t.Errorf("%+v came back as %+v, %v", e, b, err)
			}
		}
	})
}

// A search reads events ahead, and an expiry takes as many of them as of attempts.
func TestEachMessageHasItsOwnEvents(t *testing.T) {
	b := newBook(t)
	const messages = 700
	for i := range messages {
		id := b.arrived(letter(fmt.Sprint("m", i), "jansen"))
		b.left("jansen", id, make([]Event, i%4*i%9)...)
	}
	for _, q := range []Query{{All: true}, {All: true, State: StateWaiting}, {Login: "jansen", From: NewPattern("m*9@*")}} {
		p, err := Reader{b.db}.Search(&q, Cursor{}, messages)
		if err != nil || q.From.any() && len(p.Entries) != messages {
			t.Fatalf("%+v finds %d, %v", q, len(p.Entries), err)
		}
		for _, e := range p.Entries {
			var i int
			if _, err := fmt.Sscanf(string(e.From), "m%d@", &i); err != nil || len(e.Events) != i%4*i%9 {
				t.Errorf("%s has %d events, %v", e.From, len(e.Events), err)
			}
		}
	}
	b.pass(time.Hour)
	if b.expire(time.Minute, 5); b.rows() != 0 {
		t.Errorf("%d rows are left", b.rows())
	}
}
