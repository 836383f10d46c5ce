package users

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// office is a few rows and a clock.
type office struct {
	t   *testing.T
	tx  kv.Tx
	now mail.Time
	n   byte
}

func newOffice(t *testing.T) *office {
	t.Helper()
	rows, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	tx := rows.Begin()
	t.Cleanup(func() { tx.Discard(); rows.Close() })
	return &office{t: t, tx: tx, now: mail.At(time.Date(2026, 12, 1, 9, 0, 0, 0, time.UTC))}
}

func (o *office) wait(d time.Duration) { o.now = o.now.Add(d) }

func (o *office) want(err error, kind mail.Kind) {
	o.t.Helper()
	if (err != nil) != (kind != 0) || err != nil && mail.KindOf(err) != kind {
		o.t.Fatalf("got %v, want %v", err, kind)
	}
}

func (o *office) put(c Put) (Person, error) {
	o.wait(time.Second)
	_, is, err := c.Apply(o.tx, o.now)
	if err != nil {
		return Person{}, err
	}
	return *is, nil
}

// add lets somebody in whose password is set now.
func (o *office) add(name string, r Role) Person {
	o.t.Helper()
	p, err := o.put(Put{Name: name, Role: r, Hash: "$a$hash", By: "op"})
	o.want(err, 0)
	return p
}

func (o *office) digest() Digest { o.n++; return Digest{o.n} }

// enter begins a session of a person as he was when his password was looked at.
func (o *office) enter(p Person, change func(*Enter)) (Digest, error) {
	c := Enter{Digest: o.digest(), Life: time.Hour, Session: Session{Who: PersonOf(p.Name), Of: p.Made, Pass: p.Set}}
	if change != nil {
		change(&c)
	}
	return c.Digest, o.whole(c)
}

// whole applies a command as a node does: one that is refused leaves no trace.
func (o *office) whole(c Enter) error {
	tx := kv.NewOverlay(o.tx)
	if err := c.Apply(tx, o.now); err != nil {
		return err
	}
	return tx.Apply()
}

func (o *office) sessions(w Who) (n int) {
	o.t.Helper()
	var err error
	for range (Reader{o.tx}).Sessions(w, &err) {
		n++
	}
	o.want(err, 0)
	return n
}

func TestWhatIsChangedAboutAPersonEndsHisSessions(t *testing.T) {
	yes, no := true, false
	for name, c := range map[string]struct {
		change Put
		ends   bool
	}{
		"a password": {Put{Hash: "$a$other"}, true},
		"a role":     {Put{Role: Helpdesk}, true},
		"closed":     {Put{Closed: &yes}, true},
		"the same":   {Put{Role: Operator, Closed: &no}, false},
		"an address": {Put{Mail: "marloes@provider.example"}, false},
	} {
		o := newOffice(t)
		marloes, pieter := o.add("marloes", Operator), o.add("pieter", Operator)
		for _, p := range []Person{marloes, marloes, pieter} {
			_, err := o.enter(p, nil)
			o.want(err, 0)
		}
		c.change.Name = "marloes"
		_, err := o.put(c.change)
		o.want(err, 0)
		if n := o.sessions(PersonOf("marloes")); (n == 0) != c.ends || o.sessions(PersonOf("pieter")) != 1 {
			t.Errorf("%s: %d sessions are left, and %d of pieter", name, n, o.sessions(PersonOf("pieter")))
		}
		// Who gave his password before the change, and comes in after it.
		if _, err := o.enter(marloes, nil); (mail.KindOf(err) == mail.Denied) != (c.ends && name != "a role") {
			t.Errorf("%s: a log-in that crossed it: %v", name, err)
		}
	}
}

func TestALaterPersonOfTheNameHasNothingOfTheFirst(t *testing.T) {
	o := newOffice(t)
	acme := o.add("acme", Partner)
	_, err := o.enter(acme, nil)
	o.want(err, 0)
	o.want(PutFactor{Who: PersonOf("acme"), Secret: "JBSWY3DPEHPK3PXP", Of: acme.Made}.Apply(o.tx, o.now), 0)
	_, err = Bring{Login: "jansen", Partner: "acme"}.Apply(o.tx, o.now, 7)
	o.want(err, 0)
	if p, err := (Reader{o.tx}).PartnerOf("jansen", 7); p != "acme" || err != nil {
		t.Fatalf("jansen belongs to %q, %v", p, err)
	}
	if p, _ := (Reader{o.tx}).PartnerOf("jansen", 8); p != "" {
		t.Errorf("a later jansen belongs to %q", p)
	}
	o.want(Remove{Name: "acme"}.Apply(o.tx), 0)
	o.add("acme", Partner)
	f, err := Reader{o.tx}.Factor(PersonOf("acme"))
	p, perr := Reader{o.tx}.PartnerOf("jansen", 7)
	if f != nil || err != nil || p != "" || perr != nil || o.sessions("") != 0 {
		t.Errorf("the new acme has the factor %v, the customer of %q and %d sessions: %v %v", f, p, o.sessions(""), err, perr)
	}
	if _, err := o.enter(acme, nil); mail.KindOf(err) != mail.Denied {
		t.Errorf("the first one enters: %v", err)
	}
	n, err := Expire{Limit: 10}.Apply(o.tx, o.now, func(mail.Login) (mail.Time, error) { return 7, nil })
	if b, _ := (Reader{o.tx}).Brought("jansen"); n != 1 || b != nil || err != nil {
		t.Errorf("%d rows are cleared away, %v is left: %v", n, b, err)
	}
}

// One damaged account is no reason to keep everybody's sessions for ever.
func TestADamagedAccountKeepsNothingFromEnding(t *testing.T) {
	o := newOffice(t)
	p := o.add("marloes", Operator)
	_, err := o.enter(p, nil)
	o.want(err, 0)
	for _, login := range []mail.Login{"damaged", "gone"} {
		o.want(PutFactor{Who: AccountOf(login), Secret: "JBSWY3DPEHPK3PXP", Of: 7}.Apply(o.tx, o.now), 0)
		o.want(PutPasskey{Who: AccountOf(login), Of: 7, ID: []byte(login), Key: []byte("k"), Name: "a telephone"}.Apply(o.tx, o.now), 0)
	}
	o.wait(2 * time.Hour)
	n, err := Expire{Limit: 10}.Apply(o.tx, o.now, func(login mail.Login) (mail.Time, error) {
		if login == "damaged" {
			return 0, mail.Fail(mail.Broken, "the row of account damaged cannot be read")
		}
		return 0, nil
	})
	f, _ := Reader{o.tx}.Factor(AccountOf("damaged"))
	k, _ := Reader{o.tx}.Passkey(PasskeyOf([]byte("damaged")))
	if n != 3 || err != nil || f == nil || k == nil || o.sessions("") != 0 {
		t.Errorf("%d rows are cleared away, %v; of the damaged account %v and %v are left, and %d sessions", n, err, f, k, o.sessions(""))
	}
}

func TestACodeIsGoodOnce(t *testing.T) {
	o := newOffice(t)
	p := o.add("marloes", Operator)
	spare := Digest{200}
	o.want(PutFactor{Who: PersonOf("marloes"), Secret: "JBSWY3DPEHPK3PXP", Step: 10, Spare: []Digest{spare}, Of: p.Made}.Apply(o.tx, o.now), 0)
	for i, c := range []struct {
		step  uint64
		spare Digest
		kind  mail.Kind
	}{{0, Digest{}, mail.Denied}, {10, Digest{}, mail.Denied}, {11, Digest{}, 0}, {11, Digest{}, mail.Denied},
		{0, Digest{201}, mail.Denied}, {0, spare, 0}, {0, spare, mail.Denied}, {12, Digest{}, 0}} {
		if _, err := o.enter(p, func(e *Enter) { e.Step, e.Spare = c.step, c.spare }); (err != nil) != (c.kind != 0) || err != nil && mail.KindOf(err) != c.kind {
			t.Errorf("log-in %d: %v, want %v", i, err, c.kind)
		}
	}
}

func TestWhoeverGuessesCodesWaitsLongerEachTime(t *testing.T) {
	o := newOffice(t)
	p := o.add("marloes", Operator)
	who := PersonOf("marloes")
	o.want(PutFactor{Who: who, Secret: "JBSWY3DPEHPK3PXP", Of: p.Made}.Apply(o.tx, o.now), 0)
	tries := 0
	for end := o.now.Add(24 * time.Hour); o.now < end; o.wait(time.Minute) {
		if err := (Try{Who: who}).Apply(o.tx, o.now); err == nil {
			tries++
		} else if mail.KindOf(err) != mail.Limit {
			t.Fatal(err)
		}
	}
	// After 15, 30, 60 and 120 minutes, then each four hours.
	if tries != 50 {
		t.Errorf("%d codes were tried in a day", tries)
	}
	o.wait(4 * time.Hour)
	o.want(Try{Who: who}.Apply(o.tx, o.now), 0)
	_, err := o.enter(p, func(e *Enter) { e.Step = 1 })
	o.want(err, 0)
	if f, _ := (Reader{o.tx}).Factor(who); f.Tries != 0 || f.Waits != 0 {
		t.Errorf("after a right code there are %d tries and %d waits", f.Tries, f.Waits)
	}
}

func TestALinkIsGoodOnceAndSeldomSent(t *testing.T) {
	o := newOffice(t)
	reader := ReaderOf("info@jansen.example")
	link := func() (Digest, error) {
		c := Enter{Digest: o.digest(), Life: 30 * time.Minute, Session: Session{Who: reader, Of: 7, Link: true}}
		return c.Digest, o.whole(c)
	}
	use := func(d Digest, who Who) error {
		return o.whole(Enter{Digest: o.digest(), Life: time.Hour, Linked: d, Session: Session{Who: who, Of: 7}})
	}
	one, err := link()
	o.want(err, 0)
	_, err = link()
	o.want(err, mail.Limit)
	o.want(use(one, ReaderOf("boss@jansen.example")), mail.Denied)
	o.want(use(one, reader), 0)
	o.want(use(one, reader), mail.Denied)
	for range 3 {
		o.wait(2 * time.Minute)
		one, err = link()
		o.want(err, 0)
	}
	o.wait(2 * time.Minute)
	_, err = link()
	o.want(err, mail.Limit)
	o.wait(30 * time.Minute)
	o.want(use(one, reader), mail.Denied)
	_, err = link()
	o.want(err, 0)
}

// Others may ask for letters as often as they like: who knows his password comes in.
func TestALetterKeepsNobodyFromHisCode(t *testing.T) {
	o := newOffice(t)
	p := o.add("marloes", Operator)
	o.want(PutFactor{Who: PersonOf("marloes"), Secret: "JBSWY3DPEHPK3PXP", Of: p.Made}.Apply(o.tx, o.now), 0)
	_, err := o.enter(p, func(e *Enter) { e.Session.Link = true })
	o.want(err, 0)
	var half Digest
	for range 3 {
		half, err = o.enter(p, func(e *Enter) { e.Session.Link, e.Session.Half = true, true })
		o.want(err, 0)
	}
	_, err = o.enter(p, func(e *Enter) { e.Linked = half })
	o.want(err, mail.Denied)
	_, err = o.enter(p, func(e *Enter) { e.Linked, e.Step = half, 5 })
	o.want(err, 0)
}

func TestTooManySessionsMakeRoomForANewOne(t *testing.T) {
	o := newOffice(t)
	p := o.add("marloes", Operator)
	first, err := o.enter(p, nil)
	o.want(err, 0)
	for range MaxSessions {
		o.wait(time.Second)
		_, err = o.enter(p, nil)
		o.want(err, 0)
	}
	if s, _ := (Reader{o.tx}).Session(first); s != nil || o.sessions("") != MaxSessions {
		t.Errorf("the oldest is %v, and there are %d", s, o.sessions(""))
	}
	n, err := Leave{Who: PersonOf("marloes"), Digest: Digest{o.n}}.Apply(o.tx)
	if n != MaxSessions-1 || err != nil || o.sessions("") != 1 {
		t.Errorf("%d have ended, %v; %d are left", n, err, o.sessions(""))
	}
	o.wait(2 * time.Hour)
	if n, err := (Expire{Limit: 10}).Apply(o.tx, o.now, nil); n != 1 || err != nil {
		t.Errorf("%d are over: %v", n, err)
	}
}

// Who has a password and no telephone begins log-ins as often as he likes, and ends nobody else's by that.
func TestLogInsThatWereOnlyBegunEndNoSession(t *testing.T) {
	o := newOffice(t)
	p := o.add("marloes", Operator)
	hers, err := o.enter(p, nil)
	o.want(err, 0)
	for range 2 * MaxSessions {
		o.wait(time.Second)
		_, err = o.enter(p, func(e *Enter) { e.Session.Link, e.Session.Half = true, true })
		o.want(err, 0)
	}
	if s, err := (Reader{o.tx}).Session(hers); s == nil || err != nil || o.sessions("") != MaxSessions {
		t.Errorf("her session is %v, %v, and there are %d", s, err, o.sessions(""))
	}
}

func TestWhoIsNobody(t *testing.T) {
	for _, w := range []Who{"", "person/", "marloes", "account", "king/marloes", "person/a\x00b", Who("person/" + strings.Repeat("a", 400))} {
		if w.check() == nil {
			t.Errorf("%q is somebody", w)
		}
	}
	a, b := IssuedTo("https://one.example", "17"), IssuedTo("https://two.example", "17")
	if a == b || a.check() != nil || a.Called("anna") == b.Called("anna") || !strings.HasPrefix(a.Called("anna"), "oidc/anna~") {
		t.Errorf("%s and %s are called %s and %s", a, b, a.Called("anna"), b.Called("anna"))
	}
}

func TestRowsAndCommandsTellNoSecret(t *testing.T) {
	const secret, hash = "JBSWY3DPEHPK3PXP", "$a$hash"
	for _, v := range []any{PutFactor{Who: "person/a", Secret: secret}, Factor{Secret: secret}, &Factor{Secret: secret},
		Put{Name: "a", Hash: hash}, Person{Name: "a", Hash: hash}} {
		if text := fmt.Sprintf("%v %+v %#v %s", v, v, v, v); strings.Contains(text, secret) || strings.Contains(text, hash) {
			t.Errorf("%T tells %s", v, text)
		}
	}
}
