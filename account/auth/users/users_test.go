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

// fixture is a state store transaction and a fake clock.
type fixture struct {
	t          *testing.T
	tx         kv.Tx
	now        mail.Time
	lastDigest byte
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	tx := store.Begin()
	t.Cleanup(func() { tx.Discard(); store.Close() })
	return &fixture{t: t, tx: tx, now: mail.At(time.Date(2026, 12, 1, 9, 0, 0, 0, time.UTC))}
}

func (fx *fixture) advance(d time.Duration) { fx.now = fx.now.Add(d) }

func (fx *fixture) wantKind(err error, kind mail.Kind) {
	fx.t.Helper()
	if (err != nil) != (kind != 0) || err != nil && mail.KindOf(err) != kind {
		fx.t.Fatalf("got %v, want %v", err, kind)
	}
}

func (fx *fixture) put(c Put) (User, error) {
	fx.advance(time.Second)
	_, is, err := c.Apply(fx.tx, fx.now)
	if err != nil {
		return User{}, err
	}
	return *is, nil
}

// addUser creates a user with a password.
func (fx *fixture) addUser(name string, r Role) User {
	fx.t.Helper()
	p, err := fx.put(Put{Name: name, Role: r, Hash: "$a$hash", By: "op"})
	fx.wantKind(err, 0)
	return p
}

func (fx *fixture) nextDigest() Digest { fx.lastDigest++; return Digest{fx.lastDigest} }

// logIn starts a session. p is the user record as it was at the password check.
func (fx *fixture) logIn(p User, change func(*StartSession)) (Digest, error) {
	c := StartSession{Digest: fx.nextDigest(), Lifetime: time.Hour, Session: Session{Principal: UserPrincipal(p.Name), OwnerCreated: p.Created, PasswordSetAt: p.PasswordSetAt}}
	if change != nil {
		change(&c)
	}
	return c.Digest, fx.applyAtomically(c)
}

// applyAtomically applies a command as a node does: a rejected command changes nothing.
func (fx *fixture) applyAtomically(c StartSession) error {
	tx := kv.NewOverlay(fx.tx)
	if err := c.Apply(tx, fx.now); err != nil {
		return err
	}
	return tx.Apply()
}

func (fx *fixture) countSessions(principal Principal) (n int) {
	fx.t.Helper()
	var err error
	for range (Reader{fx.tx}).Sessions(principal, &err) {
		n++
	}
	fx.wantKind(err, 0)
	return n
}

func TestUserChangesEndSessions(t *testing.T) {
	yes, no := true, false
	for name, c := range map[string]struct {
		change Put
		ends   bool
	}{
		"a password": {Put{Hash: "$a$other"}, true},
		"a role":     {Put{Role: Helpdesk}, true},
		"closed":     {Put{Disabled: &yes}, true},
		"the same":   {Put{Role: Operator, Disabled: &no}, false},
		"an address": {Put{Email: "marloes@provider.example"}, false},
	} {
		fx := newFixture(t)
		marloes, pieter := fx.addUser("marloes", Operator), fx.addUser("pieter", Operator)
		for _, p := range []User{marloes, marloes, pieter} {
			_, err := fx.logIn(p, nil)
			fx.wantKind(err, 0)
		}
		c.change.Name = "marloes"
		_, err := fx.put(c.change)
		fx.wantKind(err, 0)
		if n := fx.countSessions(UserPrincipal("marloes")); (n == 0) != c.ends || fx.countSessions(UserPrincipal("pieter")) != 1 {
			t.Errorf("%s: %d sessions are left, and %d of pieter", name, n, fx.countSessions(UserPrincipal("pieter")))
		}
		// This login's password was checked before the change, but its command is applied after it.
		if _, err := fx.logIn(marloes, nil); (mail.KindOf(err) == mail.Denied) != (c.ends && name != "a role") {
			t.Errorf("%s: a log-in that crossed it: %v", name, err)
		}
	}
}

func TestRecreatedUserInheritsNothing(t *testing.T) {
	fx := newFixture(t)
	acme := fx.addUser("acme", Partner)
	_, err := fx.logIn(acme, nil)
	fx.wantKind(err, 0)
	fx.wantKind(PutTOTP{Principal: UserPrincipal("acme"), Secret: "JBSWY3DPEHPK3PXP", OwnerCreated: acme.Created}.Apply(fx.tx, fx.now), 0)
	_, err = AssignPartner{Login: "jansen", Partner: "acme"}.Apply(fx.tx, fx.now, 7)
	fx.wantKind(err, 0)
	if p, err := (Reader{fx.tx}).PartnerOf("jansen", 7); p != "acme" || err != nil {
		t.Fatalf("jansen belongs to %q, %v", p, err)
	}
	if p, _ := (Reader{fx.tx}).PartnerOf("jansen", 8); p != "" {
		t.Errorf("a later jansen belongs to %q", p)
	}
	fx.wantKind(Remove{Name: "acme"}.Apply(fx.tx), 0)
	fx.addUser("acme", Partner)
	totp, err := Reader{fx.tx}.TOTP(UserPrincipal("acme"))
	p, perr := Reader{fx.tx}.PartnerOf("jansen", 7)
	if totp != nil || err != nil || p != "" || perr != nil || fx.countSessions("") != 0 {
		t.Errorf("the new acme has the factor %v, the customer of %q and %d sessions: %v %v", totp, p, fx.countSessions(""), err, perr)
	}
	if _, err := fx.logIn(acme, nil); mail.KindOf(err) != mail.Denied {
		t.Errorf("the first one enters: %v", err)
	}
	n, err := Expire{Limit: 10}.Apply(fx.tx, fx.now, func(mail.Login) (mail.Time, error) { return 7, nil })
	if b, _ := (Reader{fx.tx}).Referral("jansen"); n != 1 || b != nil || err != nil {
		t.Errorf("%d rows are cleared away, %v is left: %v", n, b, err)
	}
}

// One corrupt account record must not keep all other sessions from expiring.
func TestDamagedAccountDoesNotBlockExpiry(t *testing.T) {
	fx := newFixture(t)
	p := fx.addUser("marloes", Operator)
	_, err := fx.logIn(p, nil)
	fx.wantKind(err, 0)
	for _, login := range []mail.Login{"damaged", "gone"} {
		fx.wantKind(PutTOTP{Principal: AccountPrincipal(login), Secret: "JBSWY3DPEHPK3PXP", OwnerCreated: 7}.Apply(fx.tx, fx.now), 0)
		fx.wantKind(PutPasskey{Principal: AccountPrincipal(login), OwnerCreated: 7, ID: []byte(login), PublicKey: []byte("k"), Name: "a telephone"}.Apply(fx.tx, fx.now), 0)
	}
	fx.advance(2 * time.Hour)
	n, err := Expire{Limit: 10}.Apply(fx.tx, fx.now, func(login mail.Login) (mail.Time, error) {
		if login == "damaged" {
			return 0, mail.Fail(mail.Broken, "the row of account damaged cannot be read")
		}
		return 0, nil
	})
	totp, _ := Reader{fx.tx}.TOTP(AccountPrincipal("damaged"))
	k, _ := Reader{fx.tx}.Passkey(PasskeyDigest([]byte("damaged")))
	if n != 3 || err != nil || totp == nil || k == nil || fx.countSessions("") != 0 {
		t.Errorf("%d rows are cleared away, %v; of the damaged account %v and %v are left, and %d sessions", n, err, totp, k, fx.countSessions(""))
	}
}

func TestACodeIsGoodOnce(t *testing.T) {
	fx := newFixture(t)
	p := fx.addUser("marloes", Operator)
	recoveryCode := Digest{200}
	fx.wantKind(PutTOTP{Principal: UserPrincipal("marloes"), Secret: "JBSWY3DPEHPK3PXP", Step: 10, RecoveryCodes: []Digest{recoveryCode}, OwnerCreated: p.Created}.Apply(fx.tx, fx.now), 0)
	for i, c := range []struct {
		step         uint64
		recoveryCode Digest
		kind         mail.Kind
	}{{0, Digest{}, mail.Denied}, {10, Digest{}, mail.Denied}, {11, Digest{}, 0}, {11, Digest{}, mail.Denied},
		{0, Digest{201}, mail.Denied}, {0, recoveryCode, 0}, {0, recoveryCode, mail.Denied}, {12, Digest{}, 0}} {
		if _, err := fx.logIn(p, func(e *StartSession) { e.TOTPStep, e.RecoveryCode = c.step, c.recoveryCode }); (err != nil) != (c.kind != 0) || err != nil && mail.KindOf(err) != c.kind {
			t.Errorf("log-in %d: %v, want %v", i, err, c.kind)
		}
	}
}

func TestTOTPLockoutDoubles(t *testing.T) {
	fx := newFixture(t)
	p := fx.addUser("marloes", Operator)
	principal := UserPrincipal("marloes")
	fx.wantKind(PutTOTP{Principal: principal, Secret: "JBSWY3DPEHPK3PXP", OwnerCreated: p.Created}.Apply(fx.tx, fx.now), 0)
	attempts := 0
	for end := fx.now.Add(24 * time.Hour); fx.now < end; fx.advance(time.Minute) {
		if err := (CountTOTPAttempt{Principal: principal}).Apply(fx.tx, fx.now); err == nil {
			attempts++
		} else if mail.KindOf(err) != mail.Limit {
			t.Fatal(err)
		}
	}
	// The lockouts last 15, 30, 60 and 120 minutes, and then four hours each.
	if attempts != 50 {
		t.Errorf("%d codes were tried in a day", attempts)
	}
	fx.advance(4 * time.Hour)
	fx.wantKind(CountTOTPAttempt{Principal: principal}.Apply(fx.tx, fx.now), 0)
	_, err := fx.logIn(p, func(e *StartSession) { e.TOTPStep = 1 })
	fx.wantKind(err, 0)
	if totp, _ := (Reader{fx.tx}).TOTP(principal); totp.Attempts != 0 || totp.Lockouts != 0 {
		t.Errorf("after a right code there are %d tries and %d waits", totp.Attempts, totp.Lockouts)
	}
}

func TestLoginLinkIsSingleUseAndRateLimited(t *testing.T) {
	fx := newFixture(t)
	reader := ReaderPrincipal("info@jansen.example")
	link := func() (Digest, error) {
		c := StartSession{Digest: fx.nextDigest(), Lifetime: 30 * time.Minute, Session: Session{Principal: reader, OwnerCreated: 7, Link: true}}
		return c.Digest, fx.applyAtomically(c)
	}
	use := func(d Digest, principal Principal) error {
		return fx.applyAtomically(StartSession{Digest: fx.nextDigest(), Lifetime: time.Hour, LinkDigest: d, Session: Session{Principal: principal, OwnerCreated: 7}})
	}
	digest, err := link()
	fx.wantKind(err, 0)
	_, err = link()
	fx.wantKind(err, mail.Limit)
	fx.wantKind(use(digest, ReaderPrincipal("boss@jansen.example")), mail.Denied)
	fx.wantKind(use(digest, reader), 0)
	fx.wantKind(use(digest, reader), mail.Denied)
	for range 3 {
		fx.advance(2 * time.Minute)
		digest, err = link()
		fx.wantKind(err, 0)
	}
	fx.advance(2 * time.Minute)
	_, err = link()
	fx.wantKind(err, mail.Limit)
	fx.advance(30 * time.Minute)
	fx.wantKind(use(digest, reader), mail.Denied)
	_, err = link()
	fx.wantKind(err, 0)
}

// Requests for login links, which anyone can make, do not block a login with password and code.
func TestLoginLinkDoesNotBlockTOTPLogin(t *testing.T) {
	fx := newFixture(t)
	p := fx.addUser("marloes", Operator)
	fx.wantKind(PutTOTP{Principal: UserPrincipal("marloes"), Secret: "JBSWY3DPEHPK3PXP", OwnerCreated: p.Created}.Apply(fx.tx, fx.now), 0)
	_, err := fx.logIn(p, func(e *StartSession) { e.Session.Link = true })
	fx.wantKind(err, 0)
	var pending Digest
	for range 3 {
		pending, err = fx.logIn(p, func(e *StartSession) { e.Session.Link, e.Session.AwaitingTOTP = true, true })
		fx.wantKind(err, 0)
	}
	_, err = fx.logIn(p, func(e *StartSession) { e.LinkDigest = pending })
	fx.wantKind(err, mail.Denied)
	_, err = fx.logIn(p, func(e *StartSession) { e.LinkDigest, e.TOTPStep = pending, 5 })
	fx.wantKind(err, 0)
}

func TestSessionLimitEvictsOldest(t *testing.T) {
	fx := newFixture(t)
	p := fx.addUser("marloes", Operator)
	first, err := fx.logIn(p, nil)
	fx.wantKind(err, 0)
	for range MaxSessions {
		fx.advance(time.Second)
		_, err = fx.logIn(p, nil)
		fx.wantKind(err, 0)
	}
	if s, _ := (Reader{fx.tx}).Session(first); s != nil || fx.countSessions("") != MaxSessions {
		t.Errorf("the oldest is %v, and there are %d", s, fx.countSessions(""))
	}
	n, err := EndSessions{Principal: UserPrincipal("marloes"), Digest: Digest{fx.lastDigest}}.Apply(fx.tx)
	if n != MaxSessions-1 || err != nil || fx.countSessions("") != 1 {
		t.Errorf("%d have ended, %v; %d are left", n, err, fx.countSessions(""))
	}
	fx.advance(2 * time.Hour)
	if n, err := (Expire{Limit: 10}).Apply(fx.tx, fx.now, nil); n != 1 || err != nil {
		t.Errorf("%d are over: %v", n, err)
	}
}

// An attacker who has the password but not the second factor cannot evict sessions by starting many logins.
func TestPendingLoginsDoNotEvictSessions(t *testing.T) {
	fx := newFixture(t)
	p := fx.addUser("marloes", Operator)
	active, err := fx.logIn(p, nil)
	fx.wantKind(err, 0)
	for range 2 * MaxSessions {
		fx.advance(time.Second)
		_, err = fx.logIn(p, func(e *StartSession) { e.Session.Link, e.Session.AwaitingTOTP = true, true })
		fx.wantKind(err, 0)
	}
	if s, err := (Reader{fx.tx}).Session(active); s == nil || err != nil || fx.countSessions("") != MaxSessions {
		t.Errorf("the active session is %v, %v, and there are %d sessions", s, err, fx.countSessions(""))
	}
}

func TestPrincipalValidation(t *testing.T) {
	for _, principal := range []Principal{"", "person/", "marloes", "account", "king/marloes", "person/a\x00b", Principal("person/" + strings.Repeat("a", 400))} {
		if principal.validate() == nil {
			t.Errorf("invalid principal %q passed validation", principal)
		}
	}
	a, b := OIDCPrincipal("https://one.example", "17"), OIDCPrincipal("https://two.example", "17")
	if a == b || a.validate() != nil || a.AuditName("anna") == b.AuditName("anna") || !strings.HasPrefix(a.AuditName("anna"), "oidc/anna~") {
		t.Errorf("%s and %s are called %s and %s", a, b, a.AuditName("anna"), b.AuditName("anna"))
	}
}

func TestRecordsAndCommandsRedactSecrets(t *testing.T) {
	const secret, hash = "JBSWY3DPEHPK3PXP", "$a$hash"
	for _, v := range []any{PutTOTP{Principal: "person/a", Secret: secret}, TOTP{Secret: secret}, &TOTP{Secret: secret},
		Put{Name: "a", Hash: hash}, User{Name: "a", Hash: hash}} {
		if text := fmt.Sprintf("%v %+v %#v %s", v, v, v, v); strings.Contains(text, secret) || strings.Contains(text, hash) {
			t.Errorf("formatting %T exposes a secret: %s", v, text)
		}
	}
}
