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

// fixture is an in-memory history with a manual clock and log index.
type fixture struct {
	t     *testing.T
	db    *kv.Store
	now   mail.Time
	index uint64
}

func newFixture(t *testing.T) *fixture {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), Logger: quietLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return &fixture{t: t, db: db, now: startTime}
}

// apply runs fn as one command and returns the command's ID.
func (f *fixture) apply(fn func(w *Writer) error) mail.ID {
	f.t.Helper()
	f.index++
	tx := f.db.Begin()
	w := Writer{Tx: tx, Now: f.now, CommandID: mail.NewID(f.index, 0), LastID: mail.NewID(f.index, 0) - 1}
	if err := fn(&w); err != nil {
		f.t.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		f.t.Fatal(err)
	}
	return w.CommandID
}

func (f *fixture) recordArrival(a Attempt) mail.ID {
	f.t.Helper()
	return f.apply(func(w *Writer) error { return w.RecordArrival(w.CommandID, &a) })
}

func (f *fixture) recordEvents(login mail.Login, id mail.ID, events ...Event) {
	f.t.Helper()
	f.apply(func(w *Writer) error {
		for _, e := range events {
			if err := w.RecordEvent(login, id, e); err != nil {
				return err
			}
		}
		return nil
	})
}

func (f *fixture) recordRefusals(attempts ...Attempt) mail.ID {
	f.t.Helper()
	return f.apply(func(w *Writer) error { return w.RecordRefusals(w.CommandID, RecordRefusals{attempts}) })
}

func (f *fixture) advance(d time.Duration) { f.now = f.now.Add(d) }

// search returns all results of q, fetching them in small pages.
func (f *fixture) search(q Query) (out []Entry) {
	f.t.Helper()
	for cursor := (Cursor{}); ; {
		p, err := Reader{R: f.db}.Search(&q, cursor, 3)
		if err != nil || p.Damaged > 0 || len(p.Entries) > 3 {
			f.t.Fatalf("%+v, %v", p, err)
		}
		out = append(out, p.Entries...)
		if cursor = p.Next; !p.More {
			return out
		}
	}
}

// formatEntries formats the sender, account and state of each entry.
func formatEntries(entries []Entry) string {
	var out []string
	for _, e := range entries {
		s := fmt.Sprintf("%s>%s %s", e.From.Local(), e.Login, e.State)
		if e.Count > 0 {
			s += fmt.Sprint(" x", e.Count)
		}
		out = append(out, s)
	}
	return strings.Join(out, "; ")
}

func (f *fixture) wantResults(q Query, want string) {
	f.t.Helper()
	if got := formatEntries(f.search(q)); got != want {
		f.t.Errorf("%+v finds\n%s\nwant\n%s", q, got, want)
	}
}

func (f *fixture) expire(retention time.Duration, limit int) (deleted int) {
	f.t.Helper()
	c := Expire{Retention: retention, Limit: limit}
	for {
		var got ExpireResult
		f.apply(func(w *Writer) (err error) { got, err = w.Expire(c); return err })
		if deleted += got.Records; !got.More {
			return deleted
		}
		c.After = got.After
	}
}

func (f *fixture) countRecords() (n int) {
	var err error
	for range f.db.Scan([]byte("H"), []byte("I"), &err) {
		n++
	}
	if err != nil {
		f.t.Fatal(err)
	}
	return n
}

func newAttempt(from string, login mail.Login, to ...mail.Address) Attempt {
	if to == nil {
		to = []mail.Address{mail.Address("info@" + login + ".example")}
	}
	return Attempt{Login: login, From: mail.Address(from + "@shop.example"), To: to, Client: netip.MustParseAddr("192.0.2.1"), Size: 100}
}

func TestSearchFiltersAndLookup(t *testing.T) {
	f := newFixture(t)
	first := f.recordArrival(newAttempt("anna", "jansen"))
	f.advance(time.Second)
	f.recordEvents("jansen", first, Event{Kind: Delivered, By: "mail.jansen.example", Text: "250 thanks"})
	grey := newAttempt("bert", "jansen")
	grey.Verdict, grey.Reason, grey.Age = Defer, "unknown server", 500_000
	f.recordRefusals(grey)
	f.advance(5 * time.Minute)
	f.recordArrival(newAttempt("bert", "jansen"))
	held := newAttempt("carla", "devries", "Piet@DeVries.example")
	held.Verdict = Quarantine
	heldID := f.recordArrival(held)
	f.wantResults(Query{Login: "jansen"}, "bert>jansen waiting; bert>jansen refused; anna>jansen delivered")
	f.wantResults(Query{AllAccounts: true}, "carla>devries quarantined; bert>jansen waiting; bert>jansen refused; anna>jansen delivered")
	f.wantResults(Query{}, "") // selects the attempts without an account
	f.wantResults(Query{AllAccounts: true, To: NewPattern("piet@devries.example")}, "carla>devries quarantined")
	f.wantResults(Query{AllAccounts: true, To: NewPattern("PIET")}, "carla>devries quarantined")
	f.wantResults(Query{AllAccounts: true, FromOrTo: NewPattern("PIET")}, "carla>devries quarantined")
	f.wantResults(Query{AllAccounts: true, FromOrTo: NewPattern("carla")}, "carla>devries quarantined")
	f.wantResults(Query{AllAccounts: true, FromOrTo: NewPattern("carla"), To: NewPattern("jansen")}, "")
	f.wantResults(Query{AllAccounts: true, From: NewPattern("@shop.example"), Verdicts: 1 << Defer}, "bert>jansen refused")
	f.wantResults(Query{AllAccounts: true, Domain: "jansen.example", State: StateDelivered}, "anna>jansen delivered")
	f.wantResults(Query{AllAccounts: true, Until: startTime.Add(time.Minute)}, "bert>jansen refused; anna>jansen delivered")
	f.wantResults(Query{Login: "jansen", Since: startTime.Add(time.Minute)}, "bert>jansen waiting")
	f.wantResults(Query{AllAccounts: true, Client: netip.MustParsePrefix("192.0.2.0/28"), State: StateRefused}, "bert>jansen refused")
	f.wantResults(Query{AllAccounts: true, Client: netip.MustParsePrefix("192.0.3.0/24")}, "")
	f.advance(time.Hour)
	f.recordEvents("devries", heldID, Event{Kind: Released, By: "op"}, Event{Kind: Delivered, Text: "250 ok"})
	entries, err := Reader{R: f.db}.Lookup(AttemptID{ID: heldID}, "")
	if err != nil || len(entries) != 1 || entries[0].State != StateDelivered || len(entries[0].Events) != 2 ||
		entries[0].Events[0].Kind != Released || entries[0].Events[0].By != "op" || entries[0].Events[1].At != f.now || entries[0].To[0] != "Piet@DeVries.example" {
		t.Errorf("%+v, %v", entries, err)
	}
}

// A message has a separate record and outcome for each account that receives it.
func TestAMessageForTwoCustomers(t *testing.T) {
	f := newFixture(t)
	id := f.apply(func(w *Writer) error {
		for _, login := range []mail.Login{"a", "ab"} {
			a := newAttempt("x", login)
			if err := w.RecordArrival(w.CommandID, &a); err != nil {
				return err
			}
		}
		return nil
	})
	f.recordEvents("ab", id, Event{Kind: Bounced, Text: "550 no such user"})
	f.wantResults(Query{AllAccounts: true}, "x>a waiting; x>ab returned")
	f.wantResults(Query{Login: "a"}, "x>a waiting")
	entries, err := Reader{R: f.db}.Lookup(AttemptID{ID: id}, "")
	if got := formatEntries(entries); got != "x>a waiting; x>ab returned" || err != nil {
		t.Error(got, err)
	}
}

func TestStatePriorityAcrossRecipients(t *testing.T) {
	ann, bob := []mail.Address{"ann@a.example"}, []mail.Address{"bob@a.example"}
	for _, c := range []struct {
		verdict Verdict
		events  []Event
		want    State
	}{
		{Accept, nil, StateWaiting},
		{Tag, []Event{{Kind: Delivered}}, StateDelivered},
		{Accept, []Event{{Kind: Delivered, To: ann}}, StateWaiting},
		{Accept, []Event{{Kind: Delivered, To: ann}, {Kind: Bounced, To: bob}}, StateBounced},
		{Accept, []Event{{Kind: Delivered, To: ann}, {Kind: Removed}}, StateRemoved},
		{Accept, []Event{{Kind: Removed}, {Kind: Restored}}, StateWaiting},
		{Accept, []Event{{Kind: Delivered, To: ann}, {Kind: Bounced}, {Kind: Restored}, {Kind: Delivered}}, StateDelivered},
		{Accept, []Event{{Kind: Removed}, {Kind: Purged}}, StateRemoved},
		{Quarantine, nil, StateQuarantined},
		{Quarantine, []Event{{Kind: Released}}, StateWaiting},
		{Quarantine, []Event{{Kind: Expired}}, StateExpired},
		{Accept, []Event{{Kind: Quarantined, To: ann}, {Kind: Delivered, To: bob}}, StateQuarantined},
		{Accept, []Event{{Kind: Quarantined, To: ann}, {Kind: Delivered, To: bob}, {Kind: Released, To: ann}, {Kind: Delivered, To: ann}}, StateDelivered},
		{Reject, nil, StateRefused},
		{Defer, nil, StateRefused},
	} {
		f := newFixture(t)
		a := newAttempt("x", "a", ann[0], bob[0])
		a.Verdict = c.verdict
		id := f.recordArrival(a)
		f.recordEvents("a", id, c.events...)
		for s := StateWaiting; s <= StateRefused; s++ {
			if n := len(f.search(Query{Login: "a", State: s})); n != 0 != (s == c.want) {
				t.Errorf("%s, %+v: found %d as %s, want it %s", c.verdict, c.events, n, s, c.want)
			}
		}
	}
}

func TestExpireDeletesOnlyOldRecords(t *testing.T) {
	for _, limit := range []int{1, 7, MaxExpireBatch} {
		f := newFixture(t)
		for i := range 60 {
			login := mail.Login(fmt.Sprint("c", i%7))
			id := f.recordArrival(newAttempt(fmt.Sprint("m", i), login))
			f.recordEvents(login, id, Event{Kind: Delivered})
			refused := newAttempt("r", login)
			refused.Verdict = Reject
			f.recordRefusals(refused, refused)
			f.advance(time.Hour)
		}
		all := f.countRecords()
		if ok, err := (Reader{R: f.db}).HasExpired(f.now, 60*time.Hour+time.Second); ok || err != nil {
			t.Error("something is to expire:", err)
		}
		if n := f.expire(61*time.Hour, limit); n != 0 || f.countRecords() != all {
			t.Errorf("%d rows left before their time", n)
		}
		f.expire(20*time.Hour, limit) // leaves 19 hours of records, because those exactly 20 hours old expire too
		if got := len(f.search(Query{AllAccounts: true})); got != 3*19 || f.countRecords() != 7*19 {
			t.Errorf("limit %d: %d attempts are left in %d rows, want %d in %d", limit, got, f.countRecords(), 3*19, 7*19)
		}
		if f.expire(time.Microsecond, limit); f.countRecords() != 0 {
			t.Errorf("limit %d: %d rows are left for ever", limit, f.countRecords())
		}
	}
}

func TestHistoryIsDeletedWithAccount(t *testing.T) {
	f := newFixture(t)
	id := f.recordArrival(newAttempt("old", "jansen"))
	f.recordEvents("jansen", id, Event{Kind: Delivered})
	f.recordArrival(newAttempt("other", "jansens"))
	f.apply(func(w *Writer) error { return w.DeleteAccount("jansen") })
	f.apply(func(w *Writer) error { return w.DeleteAccount("nobody") })
	newID := f.recordArrival(newAttempt("new", "jansen")) // a new customer with the same login
	f.wantResults(Query{Login: "jansen"}, "new>jansen waiting")
	f.wantResults(Query{AllAccounts: true}, "new>jansen waiting; other>jansens waiting")
	if entries, err := (Reader{R: f.db}).Lookup(AttemptID{ID: id}, ""); len(entries) != 0 || err != nil {
		t.Error(formatEntries(entries), err)
	}
	if entries, err := (Reader{R: f.db}).Lookup(AttemptID{ID: newID}, ""); len(entries) != 1 || err != nil {
		t.Error(formatEntries(entries), err)
	}
	if ok, err := (Reader{R: f.db}).HasExpired(f.now, time.Hour); !ok || err != nil {
		t.Error("HasExpired reports nothing to prune:", err)
	}
	if f.expire(time.Hour, 1); f.countRecords() != 4 {
		t.Errorf("%d rows are left; want two for each of two attempts", f.countRecords())
	}
	f.wantResults(Query{Login: "jansen"}, "new>jansen waiting")
}

// An undecodable or missing record does not hide other records.
func TestDamageHidesNothingElse(t *testing.T) {
	f := newFixture(t)
	var ids []mail.ID
	for i := range 9 {
		ids = append(ids, f.recordArrival(newAttempt(fmt.Sprint("m", i), "jansen")))
		f.recordArrival(newAttempt("x", "other"))
	}
	f.apply(func(w *Writer) error {
		for _, i := range []int{0, 4, 5, 8} {
			if err := w.Tx.Delete(attemptKey("jansen", AttemptID{ID: ids[i]})); err != nil {
				return err
			}
		}
		return w.Tx.Set(attemptKey("jansen", AttemptID{ID: ids[2]}), []byte("rubbish"))
	})
	p, err := Reader{R: f.db}.Search(&Query{Login: "jansen"}, Cursor{}, 100)
	if got := formatEntries(p.Entries); err != nil || got != "m7>jansen waiting; m6>jansen waiting; m3>jansen waiting; m1>jansen waiting" || p.More {
		t.Error(got, p.More, err)
	}
}

func TestRecordRefusalsLimits(t *testing.T) {
	f := newFixture(t)
	for name, c := range map[string]RecordRefusals{
		"accepted": {[]Attempt{{Login: "a"}}},
		"many":     {make([]Attempt, MaxAttempts+1)},
		"named":    {[]Attempt{{Verdict: Reject, To: make([]mail.Address, MaxRecipients+1)}}},
		"NUL":      {[]Attempt{{Verdict: Reject, Login: "a\x00b"}}},
	} {
		f.apply(func(w *Writer) error {
			if err := w.RecordRefusals(w.CommandID, c); mail.KindOf(err) != mail.Invalid {
				t.Errorf("%s: %v", name, err)
			}
			return nil
		})
	}
	if f.countRecords() != 0 {
		t.Error("something was written")
	}
	f.recordRefusals(Attempt{Verdict: Reject, From: "x@a.example", Reason: strings.Repeat("é", 1000), Age: -5}, Attempt{Verdict: Reject, From: "y@a.example", Age: 1 << 60})
	all := f.search(Query{})
	if len(all) != 2 || len(all[1].Reason) != MaxTextBytes || all[1].At != f.now || all[0].At != f.now-MaxAttemptAge {
		t.Errorf("%+v", all)
	}
}

// Random queries on random data return the same results as a linear scan of a list.
func TestSearchMatchesLinearScan(t *testing.T) {
	tier.NoRace(t)
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 1))
		f := newFixture(t)
		var list []Entry
		logins := []mail.Login{"", "a", "ab", "b", "c"}
		for range 150 {
			f.advance(time.Duration(rng.IntN(100)) * time.Second)
			n := 1 + rng.IntN(3)
			if rng.IntN(2) == 0 { // one message for several accounts
				rng.Shuffle(len(logins), func(i, j int) { logins[i], logins[j] = logins[j], logins[i] })
				f.apply(func(w *Writer) error {
					for _, login := range logins[:n] {
						a := newAttempt(fmt.Sprint("s", rng.IntN(4)), login)
						a.Verdict = Verdict(rng.IntN(3))
						list = append(list, Entry{Attempt: a, AttemptID: AttemptID{ID: w.CommandID}, At: f.now, State: initialState(a.Verdict)})
						if err := w.RecordArrival(w.CommandID, &a); err != nil {
							return err
						}
					}
					return nil
				})
				continue
			}
			var all []Attempt
			for range n {
				a := newAttempt(fmt.Sprint("s", rng.IntN(4)), logins[rng.IntN(len(logins))])
				a.Verdict, a.Age = Reject, rng.Int64N(MaxAttemptAge)
				all = append(all, a)
			}
			id := f.recordRefusals(all...)
			for i, a := range all {
				list = append(list, Entry{Attempt: a, AttemptID: AttemptID{id, uint16(n - i)}, At: f.now - mail.Time(a.Age), State: StateRefused})
			}
		}
		slices.SortFunc(list, func(a, f Entry) int {
			return cmp.Or(cmp.Compare(f.AttemptID.ID, a.AttemptID.ID), cmp.Compare(a.Login, f.Login), cmp.Compare(a.AttemptID.Seq, f.AttemptID.Seq))
		})
		for range 60 {
			q := Query{AllAccounts: rng.IntN(2) == 0, Login: logins[rng.IntN(len(logins))], State: State(rng.IntN(3)) * StateWaiting}
			if rng.IntN(2) == 0 {
				q.From = NewPattern(fmt.Sprintf("s%d@shop.example", rng.IntN(4)))
			}
			if rng.IntN(2) == 0 {
				q.Since = startTime.Add(time.Duration(rng.IntN(9000)) * time.Second)
			}
			if rng.IntN(2) == 0 {
				q.Until = startTime.Add(time.Duration(rng.IntN(9000)) * time.Second)
			}
			var want []Entry
			for _, e := range list {
				if (q.AllAccounts || e.Login == q.Login) && (q.From.matchesAll() || q.From.ExactAddress() == e.From) && e.At >= q.Since && (q.Until == 0 || e.At <= q.Until) && (q.State == AnyState || q.State == e.State) {
					e.Age = 0
					want = append(want, e)
				}
			}
			if got := f.search(q); !reflect.DeepEqual(got, want) {
				t.Fatalf("seed %d: %+v finds\n%s\nwant\n%s", seed, q, formatEntries(got), formatEntries(want))
			}
		}
	}
}

func TestPatternSyntax(t *testing.T) {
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
		if !p.matchesAll() && !p.match([]byte(c.yes)) || !p.matchesAll() && p.match([]byte(c.no)) {
			t.Errorf("%q: matches %q: %v, and %q: %v", c.text, c.yes, p.match([]byte(c.yes)), c.no, p.match([]byte(c.no)))
		}
	}
}

func TestAttemptIDRoundTrip(t *testing.T) {
	for _, p := range []AttemptID{{ID: 77}, {77, 1}, {mail.NewID(1<<40, 5), 65535}} {
		if got, err := ParseAttemptID(strings.ToLower(p.String())); got != p || err != nil {
			t.Errorf("%s: %v, %v", p, got, err)
		}
	}
	for _, s := range []string{"", "x", "000000000S002-", "000000000S002-0", "000000000S002-65536", "000000000S002--1"} {
		if p, err := ParseAttemptID(s); err == nil {
			t.Errorf("%q is taken for %s", s, p)
		}
	}
}

func FuzzRow(f *testing.F) {
	a := typicalAttempt(3, "jansen")
	f.Add(encodeAttempt(&a, startTime))
	f.Add(encodeAttempt(&Attempt{Headers: Headers{From: "a@x.example"}}, startTime))
	f.Add(encodeAttempt(&Attempt{Fingerprint: "\x00\xff", Headers: Headers{From: "a@x.example"}}, startTime))
	a.Count, a.PrefixBits, a.Duration = 7, 24, 9
	f.Add(encodeAttempt(&a, startTime))
	f.Add(append(encodeAttempt(&a, startTime)[:len(encodeAttempt(&a, startTime))-3], 1, 18, 24)) // an aggregate with Count -1
	f.Add(encodeEvent(&Event{At: startTime, Kind: Delivered, To: a.To, LastFailureAt: startTime, LastFailure: "no answer"}))
	f.Add(encodeEvent(&Event{At: startTime, Kind: Bounced, To: a.To, By: "x", Text: "550 no"}))
	f.Add([]byte{formatVersion, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, v []byte) {
		q := Query{To: NewPattern("x"), Domain: "a.example", Client: netip.MustParsePrefix("192.0.2.0/24")}
		s := search{q: &q, domain: "a.example"}
		s.match(v, attemptFrom(v))
		attemptFrom(attemptHead(v))
		attemptTime(v)
		peekState(v, [][]byte{v})
		if a, at, err := decodeAttempt(v); err == nil {
			if decoded, again, err := decodeAttempt(encodeAttempt(&a, at)); err != nil || again != at || !reflect.DeepEqual(a, decoded) {
				t.Errorf("%+v came back as %+v, %v", a, decoded, err)
			}
		}
		if e, err := decodeEvent(v); err == nil {
			if decoded, err := decodeEvent(encodeEvent(&e)); err != nil || !reflect.DeepEqual(e, decoded) {
				t.Errorf("%+v came back as %+v, %v", e, decoded, err)
			}
		}
	})
}

// Events stay with their message although searches read them ahead, and although expiry limits them to as many as
// attempts.
func TestEachMessageHasItsOwnEvents(t *testing.T) {
	f := newFixture(t)
	const messages = 700
	for i := range messages {
		id := f.recordArrival(newAttempt(fmt.Sprint("m", i), "jansen"))
		f.recordEvents("jansen", id, make([]Event, i%4*i%9)...)
	}
	for _, q := range []Query{{AllAccounts: true}, {AllAccounts: true, State: StateWaiting}, {Login: "jansen", From: NewPattern("m*9@*")}} {
		p, err := Reader{R: f.db}.Search(&q, Cursor{}, messages)
		if err != nil || q.From.matchesAll() && len(p.Entries) != messages {
			t.Fatalf("%+v finds %d, %v", q, len(p.Entries), err)
		}
		for _, e := range p.Entries {
			var i int
			if _, err := fmt.Sscanf(string(e.From), "m%d@", &i); err != nil || len(e.Events) != i%4*i%9 {
				t.Errorf("%s has %d events, %v", e.From, len(e.Events), err)
			}
		}
	}
	f.advance(time.Hour)
	if f.expire(time.Minute, 5); f.countRecords() != 0 {
		t.Errorf("%d rows are left", f.countRecords())
	}
}
