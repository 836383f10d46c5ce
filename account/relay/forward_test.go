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

// village has the customers jansen, piet and gone, each with a domain, and a provider.
type village struct {
	t    *testing.T
	tx   kv.Tx
	now  mail.Time
	most int
}

func newVillage(t *testing.T) *village {
	t.Helper()
	db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	v := &village{t: t, tx: db.Begin(), now: mail.At(time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)), most: 10}
	for _, login := range []mail.Login{"jansen", "piet", "gone"} {
		a := directory.Account{Login: login}
		if login == "gone" {
			a.Inactive = "the contract has ended"
		}
		for _, err := range []error{
			v.put(directory.PutAccounts{Items: []directory.PutAccount{{Account: a}}, By: "op"}),
			v.put(directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: mail.Domain(login) + ".example", Login: login}}}, By: "op"}),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	return v
}

func (v *village) put(c interface {
	Apply(kv.Tx, mail.Time) ([]directory.Put, error)
}) error {
	puts, err := c.Apply(v.tx, v.now)
	for _, p := range puts {
		if err == nil {
			err = p.Err()
		}
	}
	return err
}

func (v *village) dir() directory.Reader {
	return directory.Reader{R: v.tx, Provider: []mail.Domain{"provider.example"}}
}

// forward is the command as people say it: "info@jansen.example > jan@else.example x@piet.example keep".
func (v *village) forward(text string) error {
	from, rest, _ := strings.Cut(text, " > ")
	c := PutForward{From: mail.Address(from), Most: v.most, Provider: v.dir().Provider, By: "op"}
	for _, to := range strings.Fields(rest) {
		if to == "keep" {
			c.Keep = true
			continue
		}
		c.To = append(c.To, mail.Address(to))
	}
	var err error
	if c.Login, err = Owner(v.dir(), c.From); err != nil {
		return err
	}
	_, _, err = c.Apply(v.tx, v.now)
	return err
}

// way is where mail for an address arrives.
func (v *village) way(to mail.Address) string {
	v.t.Helper()
	d, err := v.dir().Lookup(to)
	if err != nil {
		v.t.Fatal(err)
	}
	w, err := Reader{v.tx}.Way(v.dir(), to, d)
	if err != nil {
		v.t.Fatal(err)
	}
	if w == nil {
		return "stays"
	}
	var ends []string
	for _, e := range w.Ends {
		ends = append(ends, string(e.To))
	}
	slices.Sort(ends)
	return strings.Join(ends, " ")
}

func TestMailGoesWhereItsForwardsEnd(t *testing.T) {
	v := newVillage(t)
	for _, text := range []string{
		"info@jansen.example > jan@else.example Boss@else.example",
		"@jansen.example > @new.example",
		"sales@jansen.example > info@piet.example keep",
		"info@piet.example > info@jansen.example piet@provider.example",
		"lost@jansen.example > nobody@provider.example",
		"old@jansen.example > info@gone.example jan@else.example",
		"jansen@provider.example > jan@else.example",
	} {
		if err := v.forward(text); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
	}
	for to, want := range map[mail.Address]string{
		"info@jansen.example":          "Boss@else.example jan@else.example",
		"INFO@jansen.example":          "Boss@else.example jan@else.example",
		`"info"@jansen.example`:        "Boss@else.example jan@else.example",
		"Anna.B@jansen.example":        "Anna.B@new.example",
		"sales@jansen.example":         "Boss@else.example jan@else.example piet@provider.example sales@jansen.example",
		"lost@jansen.example":          "lost@jansen.example", // nobody is there
		"old@jansen.example":           "jan@else.example old@jansen.example",
		"jansen+news@provider.example": "jan@else.example",
		"piet@provider.example":        "stays",
		"x@piet.example":               "stays",
	} {
		if got := v.way(to); got != want {
			t.Errorf("mail for %s arrives at %q, want %q", to, got, want)
		}
	}
}

func TestCirclesAreRefused(t *testing.T) {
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
		v := newVillage(t)
		if c.before != "" {
			if err := v.forward(c.before); err != nil {
				t.Fatal(err)
			}
		}
		err := v.forward(c.last)
		if (err != nil) != (c.want != "") || err != nil && (mail.KindOf(err) != mail.Conflict || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s, then %s: %v", c.before, c.last, err)
		}
	}
}

func TestACircleThatIsThereEndsWithACustomer(t *testing.T) {
	v := newVillage(t)
	if err := v.forward("info@jansen.example > info@piet.example"); err != nil {
		t.Fatal(err)
	}
	// As if the domain had come later.
	back := Forward{To: []mail.Address{"info@jansen.example"}}
	if err := v.tx.Set(forwardKey("piet", "info@piet.example"), kv.Encode(back)); err != nil {
		t.Fatal(err)
	}
	if got := v.way("info@jansen.example"); got != "info@piet.example" {
		t.Errorf("mail in a circle arrives at %q", got)
	}
}

func TestWhatCannotBeForwardedIsRefused(t *testing.T) {
	v := newVillage(t)
	v.most = 2
	for _, c := range []struct {
		text string
		want mail.Kind
	}{
		{"info@jansen.example > ", mail.Invalid},
		{"info@jansen.example > else.example", mail.Invalid},
		{"info@jansen.example > @else.example", mail.Invalid},
		{"info@jansen.example > x@[192.0.2.1]", mail.Invalid},
		{"info@jansen.example > " + strings.Repeat("a@b.example ", MaxPlaces+1), mail.Invalid},
		{"@provider.example > @else.example", mail.Invalid},
		{"info@else.example > x@y.example", mail.NotFound},
		{"nobody@provider.example > x@y.example", mail.NotFound},
		{"a@jansen.example > x@y.example", mail.Other},
		{"b@jansen.example > x@y.example", mail.Other},
		{"c@jansen.example > x@y.example", mail.Limit},
		{"b@jansen.example > z@y.example", mail.Other},
	} {
		if err := v.forward(c.text); (err == nil) != (c.want == mail.Other) || err != nil && mail.KindOf(err) != c.want {
			t.Errorf("%s: %v, want %s", c.text, err, c.want)
		}
	}
}

func TestForwardsLeaveWithTheirDomainAndAccount(t *testing.T) {
	v := newVillage(t)
	for _, text := range []string{"info@jansen.example > x@y.example", "@jansen.example > @y.example", "jansen@provider.example > x@y.example", "info@piet.example > x@y.example"} {
		if err := v.forward(text); err != nil {
			t.Fatal(err)
		}
	}
	left := func(login mail.Login) (n int) {
		var err error
		for range (Reader{v.tx}).Forwards(login, &err) {
			n++
		}
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	if err := LeaveDomain(v.tx, "jansen", "jansen.example"); err != nil || left("jansen") != 1 {
		t.Errorf("when his domain has gone, jansen has %d forwards (%v), want that of his mailbox", left("jansen"), err)
	}
	if err := Forget(v.tx, "jansen"); err != nil || left("jansen") != 0 || left("piet") != 1 {
		t.Errorf("when jansen has gone he has %d forwards, and piet %d (%v)", left("jansen"), left("piet"), err)
	}
}

func TestALongSenderIsRememberedWhileItLeadsBack(t *testing.T) {
	v := newVillage(t)
	if _, err := (PutKey{Secret: []byte("sixteen characters")}).Apply(v.tx, v.now); err != nil {
		t.Fatal(err)
	}
	first := v.now
	var all []mail.Address
	long := func(i int) mail.Address {
		return mail.Address(fmt.Sprintf("bounce-%d-0102018a1b2c3d4e-5f6a7b8c-9d0e-4f1a@eu-west-1.newsletter.example", i))
	}
	send := func(i int) {
		keys, err := Reader{v.tx}.SenderKeys()
		if err != nil {
			t.Fatal(err)
		}
		if _, fits := keys.Forward(long(i), "provider.example", v.now); fits {
			t.Fatalf("%s fits", long(i))
		}
		a, _ := keys.Named(long(i), "provider.example", v.now)
		if err := Remember(v.tx, v.now, a, long(i)); err != nil {
			t.Fatal(err)
		}
		all = append(all, a)
	}
	for i := range 10 {
		send(i)
	}
	v.now = first.Add(30 * 24 * time.Hour)
	for i, a := range all {
		if got, err := (Reader{v.tx}).Back(a, v.now); err != nil || got != long(i) {
			t.Fatalf("after a month %s leads to %s, %v", a, got, err)
		}
	}
	v.now = first.Add(60 * 24 * time.Hour)
	if got, err := (Reader{v.tx}).Back(all[0], v.now); err != srs.ErrExpired {
		t.Errorf("after two months it leads to %q, %v", got, err)
	}
	for i := range 4 {
		send(100 + i)
	}
	n, err := 0, error(nil)
	for range v.tx.Scan([]byte(namedRows), kv.PrefixEnd([]byte(namedRows)), &err) {
		n++
	}
	if n != 4 || err != nil {
		t.Errorf("%d senders are remembered (%v), want the new ones alone", n, err)
	}
}

func TestKeysStayAsLongAsWhatTheyHaveMade(t *testing.T) {
	v := newVillage(t)
	put := func(after uint32) error {
		_, err := PutKey{Secret: []byte("sixteen characters"), PrevNumber: after}.Apply(v.tx, v.now)
		return err
	}
	for i, days := range []int{0, 90, 10, 30, 90} {
		v.now = v.now.Add(time.Duration(days) * 24 * time.Hour)
		if err := put(uint32(i)); err != nil {
			t.Fatal(err)
		}
		keys, err := Reader{v.tx}.Keys()
		if want := []int{1, 2, 3, 3, 2}[i]; len(keys) != want || err != nil || keys[0].Number != uint32(i+1) {
			t.Errorf("there are %d keys with number %d (%v), want %d", len(keys), i+1, err, want)
		}
	}
	if err := put(3); mail.KindOf(err) != mail.Conflict {
		t.Errorf("a key of who did not know the newest one: %v", err)
	}
}
