package lists

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// office is the rows of a provider with the customers jansen and piet.
type office struct {
	t   *testing.T
	db  *kv.Store
	now mail.Time
}

func open(t *testing.T) *office {
	db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return &office{t, db, mail.At(time.Date(2026, 12, 1, 9, 0, 0, 0, time.UTC))}
}

func (o *office) change(f func(kv.Tx) error) {
	o.t.Helper()
	tx := o.db.Begin()
	if err := f(tx); err != nil {
		o.t.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		o.t.Fatal(err)
	}
}

func may(login mail.Login, domain mail.Domain) error {
	if login != "jansen" && login != "piet" || domain != "" && domain != mail.Domain(login)+".example" {
		return mail.Fail(mail.NotFound, "there is no such thing")
	}
	return nil
}

func (o *office) put(items ...Item) (out []Done) {
	o.t.Helper()
	o.change(func(tx kv.Tx) (err error) {
		out, err = Put{Items: items, By: "op"}.Apply(tx, o.now, may)
		return err
	})
	return out
}

func (o *office) list(login mail.Login) *List {
	o.t.Helper()
	l, err := Reader{o.db}.List(login)
	if err != nil {
		o.t.Fatal(err)
	}
	return l
}

func (o *office) rows() (n int) {
	var err error
	for range o.db.Scan([]byte{0}, []byte{0xff}, &err) {
		n++
	}
	if err != nil {
		o.t.Fatal(err)
	}
	return n
}

func block(whom Whom) Entry { return Entry{Whom: whom} }
func allow(whom Whom) Entry { return Entry{Whom: whom, Allow: true} }
func (e Entry) of(login mail.Login, domain mail.Domain) Entry {
	e.Account, e.Domain = login, domain
	return e
}
func (e Entry) final() Entry { e.Final = true; return e }

// The table follows doc/design/filter.md.
func TestWhoseWordCounts(t *testing.T) {
	message := Question{Client: netip.MustParseAddr("192.0.2.7"), Sender: "anna@mail.example.net", Domain: "jansen.example"}
	proven := message
	proven.Proven = []mail.Domain{"example.net"}
	for _, c := range []struct {
		what    string
		entries []Entry
		q       Question
		want    string // verb and whom; "?": what proof would bring
	}{
		{"nobody says anything", nil, message, ""},
		{"others are blocked", []Entry{block("anna@example.net"), block("192.0.3.0/24"), block("le.net"), block("x.mail.example.net")}, message, ""},
		{"a domain is blocked with what is below it", []Entry{block("example.net")}, message, "block example.net"},
		{"so is a network", []Entry{block("192.0.2.0/24")}, message, "block 192.0.2.0/24"},
		{"an address is nearer than its domain", []Entry{block("mail.example.net"), allow("anna@mail.example.net")}, proven, "allow anna@mail.example.net"},
		{"a subdomain is nearer than its domain", []Entry{allow("example.net"), block("mail.example.net")}, proven, "block mail.example.net"},
		{"a client is nearer than a domain", []Entry{allow("192.0.2.7"), block("example.net")}, message, "allow 192.0.2.7"},
		{"a sender is nearer than a client", []Entry{allow("192.0.2.7"), block("anna@mail.example.net")}, message, "block anna@mail.example.net"},
		{"a domain is nearer than a network", []Entry{allow("192.0.2.0/24"), block("net")}, message, "block net"},
		{"anybody can write an allowed address", []Entry{allow("example.net")}, message, "? example.net"},
		{"and is blocked meanwhile", []Entry{allow("anna@mail.example.net"), block("example.net")}, message, "block example.net? anna@mail.example.net"},
		{"the customer's word is before the provider's", []Entry{block("anna@mail.example.net"), allow("net").of("jansen", "")}, proven, "allow net"},
		{"and his domain's before his account's", []Entry{allow("anna@mail.example.net").of("jansen", ""), block("net").of("jansen", "jansen.example")}, proven, "block net"},
		{"unless the provider's is final", []Entry{block("net").final(), allow("anna@mail.example.net").of("jansen", "")}, proven, "block net"},
		{"another domain's does not count", []Entry{block("net").of("jansen", "other.example")}, message, ""},
	} {
		var provider, account []Entry
		for _, e := range c.entries {
			if e.Account == "" {
				provider = append(provider, e)
			} else {
				account = append(account, e)
			}
		}
		a := Ask(NewList(1, provider), NewList(1, account), c.q)
		got := ""
		if a.Entry != nil {
			got = a.Entry.Verb() + " " + string(a.Entry.Whom)
		}
		if a.Unproven != nil {
			got += "? " + string(a.Unproven.Whom)
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", c.what, got, c.want)
		}
	}
}

func TestProofIsForTheSendersDomainOrOneAboveIt(t *testing.T) {
	l := NewList(1, []Entry{allow("example.net")})
	for passed, want := range map[mail.Domain]bool{"example.net": true, "mail.example.net": true, "net": false, "spam.example": false, "x.mail.example.net": false, "ample.net": false} {
		q := Question{Sender: "anna@mail.example.net", Proven: []mail.Domain{passed}}
		if a := Ask(l, nil, q); a.Allowed() != want || (a.Unproven == nil) != want {
			t.Errorf("%s has passed: %+v", passed, a)
		}
	}
	// A forwarder's own domain proves nothing about whom he forwards.
	q := Question{Sender: "SRS0=h=t=example.net=anna@fwd.example", Proven: []mail.Domain{"fwd.example"}}
	if a := Ask(l, nil, q); a.Allowed() {
		t.Errorf("%+v", a)
	}
	if q.Proven = []mail.Domain{"example.net"}; !Ask(l, nil, q).Allowed() {
		t.Error("his signature is worth nothing")
	}
}

func TestAnEntryEnds(t *testing.T) {
	o := open(t)
	e := block("spammer@example.net")
	e.Reason, e.Until = "flood", o.now.Add(24*time.Hour)
	if d := o.put(Item{Entry: e})[0]; d.Err() != nil || d.Entry.By != "op" || d.Entry.At != o.now {
		t.Fatalf("%+v", d)
	}
	ask := func() bool {
		return Ask(o.list(""), nil, Question{Sender: "spammer@example.net", Now: o.now}).Blocked()
	}
	if !ask() {
		t.Error("it does not count")
	}
	if d := o.put(Item{Entry: e})[0]; !d.Same {
		t.Errorf("said again: %+v", d)
	}
	e.Until = e.Until.Add(time.Hour)
	o.put(Item{Entry: e})
	o.now = e.Until
	if due, err := (Reader{o.db}).Expirable(o.now); ask() || !due || err != nil {
		t.Error("it counts for ever", due, err)
	}
	if d := o.put(Item{Entry: e})[0]; mail.KindOf(d.Err()) != mail.Invalid {
		t.Errorf("an entry of the past was taken: %+v", d)
	}
	o.change(func(tx kv.Tx) error {
		out, err := Expire{Limit: 10}.Apply(tx, o.now)
		if out != (Expired{Entries: 1}) {
			t.Errorf("%+v", out)
		}
		return err
	})
	if n := o.rows(); n != 1 { // the head of all
		t.Errorf("%d rows are left", n)
	}
}

func TestWhatIsRefused(t *testing.T) {
	o := open(t)
	long := block("a@b")
	long.Reason = string(make([]byte, MaxReasonBytes+1))
	for i, d := range o.put(
		Item{Entry: block("a@b").of("nobody", "")},
		Item{Entry: block("a@b").of("jansen", "piet.example")},
		Item{Entry: block("a@b").of("jansen", "").final()},
		Item{Entry: long},
		Item{Entry: Entry{}},
		Item{Entry: block("a@b"), Remove: true},
	) {
		if d.Err() == nil {
			t.Errorf("item %d was taken: %+v", i, d)
		}
	}
	if n := o.rows(); n != 0 {
		t.Errorf("%d rows were written", n)
	}
}

func TestAListIsFull(t *testing.T) {
	o := open(t)
	for i := 0; i < MaxOfAccount; i += MaxBatch {
		var items []Item
		for j := range MaxBatch {
			items = append(items, Item{Entry: block(Whom(fmt.Sprintf("s%d@example.net", i+j))).of("jansen", "")})
		}
		o.put(items...)
	}
	if d := o.put(Item{Entry: block("more@example.net").of("jansen", "")})[0]; mail.KindOf(d.Err()) != mail.Limit {
		t.Errorf("%+v", d)
	}
	if d := o.put(Item{Entry: allow("s1@example.net").of("jansen", "")})[0]; d.Err() != nil {
		t.Errorf("a change needs no room: %v", d.Err())
	}
	if d := o.put(Item{Entry: block("more@example.net").of("piet", "")})[0]; d.Err() != nil {
		t.Errorf("another's list: %v", d.Err())
	}
	o.change(func(tx kv.Tx) error { return Forget(tx, o.now, "jansen") })
	if n := o.rows(); n != 3 {
		t.Errorf("%d rows are left beside piet's", n)
	}
}

// Commands by chance keep the rows as a map has them, and the version tells of each change.
func TestRowsAreWhatWasSaid(t *testing.T) {
	for seed := range uint64(20) {
		o, rng := open(t), rand.New(rand.NewPCG(seed, 1))
		model := map[Key]Entry{}
		versions := map[uint64]int{}
		for range 150 {
			o.now = o.now.Add(time.Duration(rng.IntN(60)) * time.Second)
			login := []mail.Login{"", "jansen", "piet"}[rng.IntN(3)]
			e := Entry{Account: login, Whom: Whom(fmt.Sprintf("s%d@example.net", rng.IntN(6))), Allow: rng.IntN(2) == 0}
			if login != "" && rng.IntN(2) == 0 {
				e.Domain = mail.Domain(login) + ".example"
			}
			if rng.IntN(2) == 0 {
				e.Until = o.now.Add(time.Duration(1+rng.IntN(600)) * time.Second)
			}
			switch rng.IntN(8) {
			case 0:
				if login != "" {
					o.change(func(tx kv.Tx) error { return Forget(tx, o.now, login) })
					for k := range model {
						if k.Account == login {
							delete(model, k)
						}
					}
				}
			case 1:
				o.change(func(tx kv.Tx) error { _, err := Expire{Limit: MaxBatch}.Apply(tx, o.now); return err })
				for k, m := range model {
					if !m.InForce(o.now) {
						delete(model, k)
					}
				}
			case 2, 3:
				if d := o.put(Item{Entry: e, Remove: true})[0]; (d.Err() == nil) != (model[e.Key()] != Entry{}) {
					t.Fatalf("seed %d: %+v", seed, d)
				}
				delete(model, e.Key())
			default:
				if d := o.put(Item{Entry: e})[0]; d.Err() != nil {
					t.Fatalf("seed %d: %v", seed, d.Err())
				} else if !d.Same {
					e.By, e.At = "op", o.now
					model[e.Key()] = e
				}
			}
			var err error
			n := 0
			for got := range (Reader{o.db}).All(Key{}, &err) {
				if n++; got != model[got.Key()] {
					t.Fatalf("seed %d: %+v, want %+v", seed, got, model[got.Key()])
				}
			}
			total, herr := headTable.Get(o.db, []byte(totalKey))
			if err != nil || herr != nil || n != len(model) || total != nil && total.Count != n {
				t.Fatalf("seed %d: %d entries, want %d; %+v %v %v", seed, n, len(model), total, err, herr)
			}
			l := o.list("jansen")
			if size, ok := versions[l.Version]; ok && l.Version != 0 && size != l.Size {
				t.Fatalf("seed %d: version %d stands for %d and %d entries", seed, l.Version, size, l.Size)
			}
			versions[l.Version] = l.Size
		}
	}
}

func TestDamagedRowsAreLeftOutAndReplaced(t *testing.T) {
	o := open(t)
	o.put(Item{Entry: block("a@b").of("jansen", "")}, Item{Entry: block("c@d").of("jansen", "")})
	o.change(func(tx kv.Tx) error {
		for _, k := range [][]byte{headKey("jansen"), []byte(totalKey), entryKey(Key{"jansen", "", "a@b"})} {
			if err := tx.Set(k, []byte("no")); err != nil {
				return err
			}
		}
		return nil
	})
	l, err := Reader{o.db}.List("jansen")
	if l == nil || l.Size != 1 || mail.KindOf(err) != mail.Broken {
		t.Fatalf("%+v, %v", l, err)
	}
	if d := o.put(Item{Entry: block("a@b").of("jansen", "")})[0]; d.Err() != nil {
		t.Fatal(d.Err())
	}
	if l := o.list("jansen"); l.Size != 2 || l.Version == 0 {
		t.Errorf("%+v", l)
	}
	total, err := head(o.db.Begin(), []byte(totalKey))
	if total.Count != 2 || err != nil {
		t.Error(total, err)
	}
}

func TestEntriesGoOnAfterAKey(t *testing.T) {
	o := open(t)
	o.put(Item{Entry: block("a@b")}, Item{Entry: block("a@b").of("jansen", "jansen.example")}, Item{Entry: block("c@d").of("jansen", "")}, Item{Entry: block("c@d").of("piet", "")})
	var all []string
	var err error
	for e := range (Reader{o.db}).All(Key{}, &err) {
		all = append(all, e.Key().String())
		var rest []string
		for r := range (Reader{o.db}).All(e.Key(), &err) {
			rest = append(rest, r.Key().String())
		}
		all = append(all, fmt.Sprint(len(rest)))
	}
	want := []string{"a@b", "3", "c@d for account jansen", "2", "a@b for domain jansen.example", "1", "c@d for account piet", "0"}
	if !slices.Equal(all, want) || err != nil {
		t.Errorf("%q, %v", all, err)
	}
}
