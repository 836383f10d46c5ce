package relay

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/srs"
)

// fixture is a state store with a provider domain and the accounts jansen, piet and gone, each with one domain.
type fixture struct {
	t           *testing.T
	tx          kv.Tx
	now         mail.Time
	maxForwards int
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	f := &fixture{t: t, tx: db.Begin(), now: mail.At(time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)), maxForwards: 10}
	for _, login := range []mail.Login{"jansen", "piet", "gone"} {
		a := directory.Account{Login: login}
		if login == "gone" {
			a.Inactive = "the contract has ended"
		}
		for _, err := range []error{
			f.put(directory.PutAccounts{Items: []directory.PutAccount{{Account: a}}, By: "op"}),
			f.put(directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: mail.Domain(login) + ".example", Login: login}}}, By: "op"}),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	return f
}

func (f *fixture) put(c interface {
	Apply(kv.Tx, mail.Time) ([]directory.PutResult, error)
}) error {
	puts, err := c.Apply(f.tx, f.now)
	for _, p := range puts {
		if err == nil {
			err = p.Err()
		}
	}
	return err
}

func (f *fixture) dir() directory.Reader {
	return directory.Reader{R: f.tx, ProviderDomains: []mail.Domain{"provider.example"}}
}

// addForward applies a PutForward written as "info@jansen.example > jan@else.example x@piet.example keep".
func (f *fixture) addForward(spec string) error {
	from, rest, _ := strings.Cut(spec, " > ")
	c := PutForward{From: mail.Address(from), MaxForwards: f.maxForwards, Provider: f.dir().ProviderDomains, By: "op"}
	for to := range strings.FieldsSeq(rest) {
		if to == "keep" {
			c.KeepCopy = true
			continue
		}
		c.To = append(c.To, mail.Address(to))
	}
	var err error
	if c.Login, err = Owner(f.dir(), c.From); err != nil {
		return err
	}
	if err := c.Check(f.dir()); err != nil {
		return err
	}
	_, _, err = c.Apply(f.tx, f.now)
	return err
}

// expand returns the sorted final recipients of an address, or "stays" if it is not forwarded.
func (f *fixture) expand(to mail.Address) string {
	f.t.Helper()
	d, err := f.dir().Lookup(to)
	if err != nil {
		f.t.Fatal(err)
	}
	w, err := Reader{f.tx}.Expand(f.dir(), to, d)
	if err != nil {
		f.t.Fatal(err)
	}
	if w == nil {
		return "stays"
	}
	var ends []string
	for _, e := range w.Targets {
		ends = append(ends, string(e.To))
	}
	slices.Sort(ends)
	return strings.Join(ends, " ")
}

func TestTaggedAddressFollowsForwardUnlessItIsListed(t *testing.T) {
	f := newFixture(t)
	box := directory.Domain{Name: "box.example", Login: "jansen", Kind: directory.KindMailbox, Addresses: []string{"listed", "anna+own"}}
	if err := f.put(directory.PutDomains{Items: []directory.PutDomain{{Domain: box}}}); err != nil {
		t.Fatal(err)
	}
	for _, from := range []string{"anna@box.example", "listed@box.example", "anna@jansen.example"} {
		if err := f.addForward(from + " > piet@provider.example"); err != nil {
			t.Fatal(err)
		}
	}
	for to, want := range map[mail.Address]string{
		"Anna+news@box.example":     "piet@provider.example",
		"bert+news@box.example":     "stays",
		"anna+own+news@box.example": "stays",
		"listed+news@box.example":   "piet@provider.example",
		"anna+news@jansen.example":  "piet@provider.example",
	} {
		if got := f.expand(to); got != want {
			t.Errorf("%s goes to %q, want %q", to, got, want)
		}
	}
}

func TestForwardExpansion(t *testing.T) {
	f := newFixture(t)
	for _, spec := range []string{
		"info@jansen.example > jan@else.example Boss@else.example",
		"@jansen.example > @new.example",
		"sales@jansen.example > info@piet.example keep",
		"info@piet.example > info@jansen.example piet@provider.example",
		"lost@jansen.example > nobody@provider.example",
		"old@jansen.example > info@gone.example jan@else.example",
		"jansen@provider.example > jan@else.example",
	} {
		if err := f.addForward(spec); err != nil {
			t.Fatalf("%s: %v", spec, err)
		}
	}
	for to, want := range map[mail.Address]string{
		"info@jansen.example":          "Boss@else.example jan@else.example",
		"INFO@jansen.example":          "Boss@else.example jan@else.example",
		`"info"@jansen.example`:        "Boss@else.example jan@else.example",
		"Anna.B@jansen.example":        "Anna.B@new.example",
		"sales@jansen.example":         "Boss@else.example jan@else.example piet@provider.example sales@jansen.example",
		"lost@jansen.example":          "lost@jansen.example", // the target mailbox does not exist
		"old@jansen.example":           "jan@else.example",
		"jansen+news@provider.example": "jan@else.example",
		"piet@provider.example":        "stays",
		"x@piet.example":               "stays",
	} {
		if got := f.expand(to); got != want {
			t.Errorf("mail for %s arrives at %q, want %q", to, got, want)
		}
	}
}

func TestForwardLoopsAreRejected(t *testing.T) {
	for _, c := range []struct{ before, last, want string }{
		{"", "info@jansen.example > INFO@jansen.example", "forwarding loop"},
		{"", "info@jansen.example > x@jansen.example", ""},
		{"", "@jansen.example > x@jansen.example", "forwarding loop"},
		{"x@jansen.example > x@else.example", "@jansen.example > x@jansen.example", ""},
		{"info@piet.example > info@jansen.example", "info@jansen.example > jan@else.example info@piet.example keep", "forwarding loop"},
		{"@piet.example > @jansen.example", "info@jansen.example > x@piet.example", ""},
		{"@piet.example > @jansen.example", "info@jansen.example > info@piet.example", "forwarding loop"},
		{"info@piet.example > info@jansen.example", "@jansen.example > @piet.example", "forwarding loop"},
		{"info@piet.example > jan@jansen.example", "@jansen.example > @piet.example", ""},
		{"jansen@provider.example > info@jansen.example", "info@jansen.example > jansen+x@provider.example", "forwarding loop"},
	} {
		f := newFixture(t)
		if c.before != "" {
			if err := f.addForward(c.before); err != nil {
				t.Fatal(err)
			}
		}
		err := f.addForward(c.last)
		if (err != nil) != (c.want != "") || err != nil && (mail.KindOf(err) != mail.Conflict || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s, then %s: %v", c.before, c.last, err)
		}
	}
}

func TestExistingLoopDeliversLocally(t *testing.T) {
	f := newFixture(t)
	if err := f.addForward("info@jansen.example > info@piet.example"); err != nil {
		t.Fatal(err)
	}
	// Bypass the loop check, as if the domain had been added after the forward.
	back := Forward{To: []mail.Address{"info@jansen.example"}}
	if err := f.tx.Set(forwardKey("piet", "info@piet.example"), kv.Encode(back)); err != nil {
		t.Fatal(err)
	}
	if got := f.expand("info@jansen.example"); got != "info@piet.example" {
		t.Errorf("mail in a circle arrives at %q", got)
	}
}

func TestWhatCannotBeForwardedIsRefused(t *testing.T) {
	f := newFixture(t)
	f.maxForwards = 2
	for _, c := range []struct {
		spec string
		want mail.Kind
	}{
		{"info@jansen.example > ", mail.Invalid},
		{"info@jansen.example > else.example", mail.Invalid},
		{"info@jansen.example > @else.example", mail.Invalid},
		{"info@jansen.example > x@[192.0.2.1]", mail.Invalid},
		{"info@jansen.example > " + numbered(MaxForwardTargets+1, "a%d@b.example"), mail.Invalid},
		{"@provider.example > @else.example", mail.Invalid},
		{"info@else.example > x@y.example", mail.NotFound},
		{"nobody@provider.example > x@y.example", mail.NotFound},
		{"a@jansen.example > x@y.example", mail.Other},
		{"b@jansen.example > x@y.example", mail.Other},
		{"c@jansen.example > x@y.example", mail.Limit},
		{"b@jansen.example > z@y.example", mail.Other},
	} {
		if err := f.addForward(c.spec); (err == nil) != (c.want == mail.Other) || err != nil && mail.KindOf(err) != c.want {
			t.Errorf("%s: %v, want %s", c.spec, err, c.want)
		}
	}
}

func TestForwardsAreDeletedWithDomainAndAccount(t *testing.T) {
	f := newFixture(t)
	for _, spec := range []string{"info@jansen.example > x@y.example", "@jansen.example > @y.example", "jansen@provider.example > x@y.example", "info@piet.example > x@y.example"} {
		if err := f.addForward(spec); err != nil {
			t.Fatal(err)
		}
	}
	countForwards := func(login mail.Login) (n int) {
		var err error
		for range (Reader{f.tx}).Forwards(login, &err) {
			n++
		}
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	if err := DeleteDomain(f.tx, "jansen", "jansen.example"); err != nil || countForwards("jansen") != 1 {
		t.Errorf("after deleting the domain, jansen has %d forwards (%v), want only the mailbox forward", countForwards("jansen"), err)
	}
	if err := PurgeAccount(f.tx, "jansen"); err != nil || countForwards("jansen") != 0 || countForwards("piet") != 1 {
		t.Errorf("after purging jansen: jansen has %d forwards, piet has %d (%v)", countForwards("jansen"), countForwards("piet"), err)
	}
}

func TestLongSRSSenderIsStoredUntilExpiry(t *testing.T) {
	f := newFixture(t)
	if _, err := (PutSRSKey{Secret: []byte("sixteen characters")}).Apply(f.tx, f.now); err != nil {
		t.Fatal(err)
	}
	first := f.now
	var all []mail.Address
	long := func(i int) mail.Address {
		return mail.Address(fmt.Sprintf("bounce-%d-0102018a1b2c3d4e-5f6a7b8c-9d0e-4f1a@eu-west-1.newsletter.example", i))
	}
	send := func(i int) {
		keys, err := Reader{f.tx}.SRSKeys()
		if err != nil {
			t.Fatal(err)
		}
		if _, fits := keys.Forward(long(i), "provider.example", f.now); fits {
			t.Fatalf("%s fits", long(i))
		}
		a, _ := keys.ForwardToken(long(i), "provider.example", f.now)
		if err := PutSRSSender(f.tx, f.now, a, long(i)); err != nil {
			t.Fatal(err)
		}
		all = append(all, a)
	}
	for i := range 10 {
		send(i)
	}
	f.now = first.Add(30 * 24 * time.Hour)
	for i, a := range all {
		if got, err := (Reader{f.tx}).ReverseSRS(a, f.now); err != nil || got != long(i) {
			t.Fatalf("after a month %s leads to %s, %v", a, got, err)
		}
	}
	f.now = first.Add(60 * 24 * time.Hour)
	if got, err := (Reader{f.tx}).ReverseSRS(all[0], f.now); err != srs.ErrExpired {
		t.Errorf("after two months it leads to %q, %v", got, err)
	}
	for i := range 4 {
		send(100 + i)
	}
	n, err := 0, error(nil)
	for range f.tx.Scan([]byte(srsSenderPrefix), kv.PrefixEnd([]byte(srsSenderPrefix)), &err) {
		n++
	}
	if n != 4 || err != nil {
		t.Errorf("%d senders are remembered (%v), want the new ones alone", n, err)
	}
}

func TestSRSKeysOutliveTheirAddresses(t *testing.T) {
	f := newFixture(t)
	put := func(after uint32) error {
		_, err := PutSRSKey{Secret: []byte("sixteen characters"), PrevNumber: after}.Apply(f.tx, f.now)
		return err
	}
	for i, days := range []int{0, 90, 10, 30, 90} {
		f.now = f.now.Add(time.Duration(days) * 24 * time.Hour)
		if err := put(uint32(i)); err != nil {
			t.Fatal(err)
		}
		keys, err := Reader{f.tx}.Keys()
		if want := []int{1, 2, 3, 3, 2}[i]; len(keys) != want || err != nil || keys[0].Number != uint32(i+1) {
			t.Errorf("there are %d keys with number %d (%v), want %d", len(keys), i+1, err, want)
		}
	}
	if err := put(3); mail.KindOf(err) != mail.Conflict {
		t.Errorf("adding a key after an outdated key number: got %v, want a conflict", err)
	}
}
