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

// fixture is a state store for the lists of a provider with the accounts jansen and piet.
type fixture struct {
	t   *testing.T
	db  *kv.Store
	now mail.Time
}

func newFixture(t *testing.T) *fixture {
	db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return &fixture{t, db, mail.At(time.Date(2026, 12, 1, 9, 0, 0, 0, time.UTC))}
}

func (fx *fixture) update(f func(kv.Tx) error) {
	fx.t.Helper()
	tx := fx.db.Begin()
	if err := f(tx); err != nil {
		fx.t.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		fx.t.Fatal(err)
	}
}

func checkTestOwner(login mail.Login, domain mail.Domain) error {
	if login != "jansen" && login != "piet" || domain != "" && domain != mail.Domain(login)+".example" {
		return mail.Fail(mail.NotFound, "there is no such thing")
	}
	return nil
}

func (fx *fixture) put(items ...Item) (out []PutResult) {
	fx.t.Helper()
	fx.update(func(tx kv.Tx) (err error) {
		out, err = Put{Items: items, By: "op"}.Apply(tx, fx.now, checkTestOwner)
		return err
	})
	return out
}

func (fx *fixture) list(login mail.Login) *List {
	fx.t.Helper()
	l, err := Reader{fx.db}.List(login)
	if err != nil {
		fx.t.Fatal(err)
	}
	return l
}

func (fx *fixture) countRecords() (n int) {
	var err error
	for range fx.db.Scan([]byte{0}, []byte{0xff}, &err) {
		n++
	}
	if err != nil {
		fx.t.Fatal(err)
	}
	return n
}

func block(pattern Pattern) Entry { return Entry{Pattern: pattern} }
func allow(pattern Pattern) Entry { return Entry{Pattern: pattern, Allow: true} }
func (e Entry) ownedBy(login mail.Login, domain mail.Domain) Entry {
	e.Account, e.Domain = login, domain
	return e
}
func (e Entry) asFinal() Entry { e.Final = true; return e }

// The table follows doc/design/filter.md.
func TestEntryPrecedence(t *testing.T) {
	message := Query{Client: netip.MustParseAddr("192.0.2.7"), Sender: "anna@mail.example.net", Domain: "jansen.example"}
	authenticated := message
	authenticated.AuthDomains = []mail.Domain{"example.net"}
	for _, c := range []struct {
		name    string
		entries []Entry
		q       Query
		want    string // action and pattern; "?" precedes the pattern of PendingAuth
	}{
		{"no entries", nil, message, ""},
		{"others are blocked", []Entry{block("anna@example.net"), block("192.0.3.0/24"), block("le.net"), block("x.mail.example.net")}, message, ""},
		{"a domain is blocked with what is below it", []Entry{block("example.net")}, message, "block example.net"},
		{"so is a network", []Entry{block("192.0.2.0/24")}, message, "block 192.0.2.0/24"},
		{"an address is nearer than its domain", []Entry{block("mail.example.net"), allow("anna@mail.example.net")}, authenticated, "allow anna@mail.example.net"},
		{"a subdomain is nearer than its domain", []Entry{allow("example.net"), block("mail.example.net")}, authenticated, "block mail.example.net"},
		{"a client is nearer than a domain", []Entry{allow("192.0.2.7"), block("example.net")}, message, "allow 192.0.2.7"},
		{"a sender is nearer than a client", []Entry{allow("192.0.2.7"), block("anna@mail.example.net")}, message, "block anna@mail.example.net"},
		{"a domain is nearer than a network", []Entry{allow("192.0.2.0/24"), block("net")}, message, "block net"},
		{"anybody can write an allowed address", []Entry{allow("example.net")}, message, "? example.net"},
		{"and is blocked meanwhile", []Entry{allow("anna@mail.example.net"), block("example.net")}, message, "block example.net? anna@mail.example.net"},
		{"the customer's word is before the provider's", []Entry{block("anna@mail.example.net"), allow("net").ownedBy("jansen", "")}, authenticated, "allow net"},
		{"domain entries precede account entries", []Entry{allow("anna@mail.example.net").ownedBy("jansen", ""), block("net").ownedBy("jansen", "jansen.example")}, authenticated, "block net"},
		{"unless the provider's is final", []Entry{block("net").asFinal(), allow("anna@mail.example.net").ownedBy("jansen", "")}, authenticated, "block net"},
		{"another domain's does not count", []Entry{block("net").ownedBy("jansen", "other.example")}, message, ""},
	} {
		var provider, account []Entry
		for _, e := range c.entries {
			if e.Account == "" {
				provider = append(provider, e)
			} else {
				account = append(account, e)
			}
		}
		a := Lookup(NewList(1, provider), NewList(1, account), c.q)
		got := ""
		if a.Entry != nil {
			got = a.Entry.Action() + " " + string(a.Entry.Pattern)
		}
		if a.PendingAuth != nil {
			got += "? " + string(a.PendingAuth.Pattern)
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestAuthDomainMustBeSenderDomainOrParent(t *testing.T) {
	l := NewList(1, []Entry{allow("example.net")})
	for authDomain, want := range map[mail.Domain]bool{"example.net": true, "mail.example.net": true, "net": false, "spam.example": false, "x.mail.example.net": false, "ample.net": false} {
		q := Query{Sender: "anna@mail.example.net", AuthDomains: []mail.Domain{authDomain}}
		if a := Lookup(l, nil, q); a.Allowed() != want || (a.PendingAuth == nil) != want {
			t.Errorf("%s has passed: %+v", authDomain, a)
		}
	}
	// Authenticating the forwarder's domain proves nothing about the original sender.
	q := Query{Sender: "SRS0=h=t=example.net=anna@fwd.example", AuthDomains: []mail.Domain{"fwd.example"}}
	if a := Lookup(l, nil, q); a.Allowed() {
		t.Errorf("%+v", a)
	}
	if q.AuthDomains = []mail.Domain{"example.net"}; !Lookup(l, nil, q).Allowed() {
		t.Error("a sender authenticated by the parent domain is not allowed")
	}
}

func TestEntryExpires(t *testing.T) {
	fx := newFixture(t)
	e := block("spammer@example.net")
	e.Reason, e.Until = "flood", fx.now.Add(24*time.Hour)
	if res := fx.put(Item{Entry: e})[0]; res.Err() != nil || res.Entry.By != "op" || res.Entry.At != fx.now {
		t.Fatalf("%+v", res)
	}
	isBlocked := func() bool {
		return Lookup(fx.list(""), nil, Query{Sender: "spammer@example.net", Now: fx.now}).Blocked()
	}
	if !isBlocked() {
		t.Error("it does not count")
	}
	if res := fx.put(Item{Entry: e})[0]; !res.Unchanged {
		t.Errorf("said again: %+v", res)
	}
	e.Until = e.Until.Add(time.Hour)
	fx.put(Item{Entry: e})
	fx.now = e.Until
	if due, err := (Reader{fx.db}).HasExpired(fx.now); isBlocked() || !due || err != nil {
		t.Error("it counts for ever", due, err)
	}
	if res := fx.put(Item{Entry: e})[0]; mail.KindOf(res.Err()) != mail.Invalid {
		t.Errorf("an entry of the past was taken: %+v", res)
	}
	fx.update(func(tx kv.Tx) error {
		out, err := Expire{Limit: 10}.Apply(tx, fx.now)
		if out != (ExpireResult{Entries: 1}) {
			t.Errorf("%+v", out)
		}
		return err
	})
	if n := fx.countRecords(); n != 1 { // the total Meta record
		t.Errorf("%d rows are left", n)
	}
}

func TestWhatIsRefused(t *testing.T) {
	fx := newFixture(t)
	long := block("a@b")
	long.Reason = string(make([]byte, MaxReasonBytes+1))
	for i, res := range fx.put(
		Item{Entry: block("a@b").ownedBy("nobody", "")},
		Item{Entry: block("a@b").ownedBy("jansen", "piet.example")},
		Item{Entry: block("a@b").ownedBy("jansen", "").asFinal()},
		Item{Entry: long},
		Item{Entry: Entry{}},
		Item{Entry: block("a@b"), Remove: true},
	) {
		if res.Err() == nil {
			t.Errorf("item %d was taken: %+v", i, res)
		}
	}
	if n := fx.countRecords(); n != 0 {
		t.Errorf("%d rows were written", n)
	}
}

func TestAListIsFull(t *testing.T) {
	fx := newFixture(t)
	for i := 0; i < MaxAccountEntries; i += MaxBatch {
		var items []Item
		for j := range MaxBatch {
			items = append(items, Item{Entry: block(Pattern(fmt.Sprintf("s%d@example.net", i+j))).ownedBy("jansen", "")})
		}
		fx.put(items...)
	}
	if res := fx.put(Item{Entry: block("more@example.net").ownedBy("jansen", "")})[0]; mail.KindOf(res.Err()) != mail.Limit {
		t.Errorf("%+v", res)
	}
	if res := fx.put(Item{Entry: allow("s1@example.net").ownedBy("jansen", "")})[0]; res.Err() != nil {
		t.Errorf("updating an entry in a full list: %v", res.Err())
	}
	if res := fx.put(Item{Entry: block("more@example.net").ownedBy("piet", "")})[0]; res.Err() != nil {
		t.Errorf("another's list: %v", res.Err())
	}
	fx.update(func(tx kv.Tx) error { return DeleteAccount(tx, fx.now, "jansen") })
	if n := fx.countRecords(); n != 3 {
		t.Errorf("%d rows are left beside piet's", n)
	}
}

// After random commands, the records match a map model, and the version changes with the list.
func TestRecordsMatchModel(t *testing.T) {
	for seed := range uint64(20) {
		fx, rng := newFixture(t), rand.New(rand.NewPCG(seed, 1))
		model := map[Key]Entry{}
		versions := map[uint64]int{}
		for range 150 {
			fx.now = fx.now.Add(time.Duration(rng.IntN(60)) * time.Second)
			login := []mail.Login{"", "jansen", "piet"}[rng.IntN(3)]
			e := Entry{Account: login, Pattern: Pattern(fmt.Sprintf("s%d@example.net", rng.IntN(6))), Allow: rng.IntN(2) == 0}
			if login != "" && rng.IntN(2) == 0 {
				e.Domain = mail.Domain(login) + ".example"
			}
			if rng.IntN(2) == 0 {
				e.Until = fx.now.Add(time.Duration(1+rng.IntN(600)) * time.Second)
			}
			switch rng.IntN(8) {
			case 0:
				if login != "" {
					fx.update(func(tx kv.Tx) error { return DeleteAccount(tx, fx.now, login) })
					for k := range model {
						if k.Account == login {
							delete(model, k)
						}
					}
				}
			case 1:
				fx.update(func(tx kv.Tx) error { _, err := Expire{Limit: MaxBatch}.Apply(tx, fx.now); return err })
				for k, m := range model {
					if !m.IsActive(fx.now) {
						delete(model, k)
					}
				}
			case 2, 3:
				if res := fx.put(Item{Entry: e, Remove: true})[0]; (res.Err() == nil) != (model[e.Key()] != Entry{}) {
					t.Fatalf("seed %d: %+v", seed, res)
				}
				delete(model, e.Key())
			default:
				if res := fx.put(Item{Entry: e})[0]; res.Err() != nil {
					t.Fatalf("seed %d: %v", seed, res.Err())
				} else if !res.Unchanged {
					e.By, e.At = "op", fx.now
					model[e.Key()] = e
				}
			}
			var err error
			n := 0
			for got := range (Reader{fx.db}).All(Key{}, &err) {
				if n++; got != model[got.Key()] {
					t.Fatalf("seed %d: %+v, want %+v", seed, got, model[got.Key()])
				}
			}
			total, herr := metaTable.Get(fx.db, []byte(totalKey))
			if err != nil || herr != nil || n != len(model) || total != nil && total.Count != n {
				t.Fatalf("seed %d: %d entries, want %d; %+v %v %v", seed, n, len(model), total, err, herr)
			}
			l := fx.list("jansen")
			if size, ok := versions[l.Version]; ok && l.Version != 0 && size != l.Size {
				t.Fatalf("seed %d: version %d was seen with both %d and %d entries", seed, l.Version, size, l.Size)
			}
			versions[l.Version] = l.Size
		}
	}
}

func TestDamagedRowsAreLeftOutAndReplaced(t *testing.T) {
	fx := newFixture(t)
	fx.put(Item{Entry: block("a@b").ownedBy("jansen", "")}, Item{Entry: block("c@d").ownedBy("jansen", "")})
	fx.update(func(tx kv.Tx) error {
		for _, k := range [][]byte{metaKey("jansen"), []byte(totalKey), entryKey(Key{"jansen", "", "a@b"})} {
			if err := tx.Set(k, []byte("no")); err != nil {
				return err
			}
		}
		return nil
	})
	l, err := Reader{fx.db}.List("jansen")
	if l == nil || l.Size != 1 || mail.KindOf(err) != mail.Broken {
		t.Fatalf("%+v, %v", l, err)
	}
	if res := fx.put(Item{Entry: block("a@b").ownedBy("jansen", "")})[0]; res.Err() != nil {
		t.Fatal(res.Err())
	}
	if l := fx.list("jansen"); l.Size != 2 || l.Version == 0 {
		t.Errorf("%+v", l)
	}
	total, err := loadMeta(fx.db.Begin(), []byte(totalKey))
	if total.Count != 2 || err != nil {
		t.Error(total, err)
	}
}

func TestEntriesResumeAfterKey(t *testing.T) {
	fx := newFixture(t)
	fx.put(Item{Entry: block("a@b")}, Item{Entry: block("a@b").ownedBy("jansen", "jansen.example")}, Item{Entry: block("c@d").ownedBy("jansen", "")}, Item{Entry: block("c@d").ownedBy("piet", "")})
	var all []string
	var err error
	for e := range (Reader{fx.db}).All(Key{}, &err) {
		all = append(all, e.Key().String())
		var rest []string
		for r := range (Reader{fx.db}).All(e.Key(), &err) {
			rest = append(rest, r.Key().String())
		}
		all = append(all, fmt.Sprint(len(rest)))
	}
	want := []string{"a@b", "3", "c@d for account jansen", "2", "a@b for domain jansen.example", "1", "c@d for account piet", "0"}
	if !slices.Equal(all, want) || err != nil {
		t.Errorf("%q, %v", all, err)
	}
}
