package auth

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

const atrnSecret = "0123456789abcdef"

func (f *fixture) login(name, password string) credentials.Grant {
	f.t.Helper()
	g, err := f.auth.ForATRN().authenticate(f.t.Context(), name, password, customerAddr)
	if err != nil {
		f.t.Fatal(err)
	}
	return g
}

func (f *fixture) wantValid(desc string, g credentials.Grant, valid bool) {
	f.t.Helper()
	if err := f.auth.Validate(f.t.Context(), g); valid && err != nil || !valid && mail.KindOf(err) != mail.Denied {
		f.t.Errorf("%s: Validate returned %v; want valid = %v", desc, err, valid)
	}
}

func TestAGrantEndsOnlyWithItsOwnCredential(t *testing.T) {
	remove := func(c credentials.Remove) func(*fixture) { return func(f *fixture) { f.apply(c.Apply) } }
	for name, c := range map[string]struct {
		change                 func(*fixture)
		password, server, atrn bool // still valid
	}{
		"new password":     {func(f *fixture) { f.setPassword("jansen", "goed 2") }, false, true, true},
		"password removed": {remove(credentials.Remove{Login: "jansen"}), false, true, true},
		"server removed":   {remove(credentials.Remove{Login: "jansen", Server: "office"}), true, false, true},
		"new ATRN secret":  {func(f *fixture) { f.putSecret("jansen", "", atrnSecret+"2") }, true, true, false},
		"ATRN removed":     {remove(credentials.Remove{Login: "jansen", ATRN: true}), true, true, false},
		"account closed":   {func(f *fixture) { f.putAccount("jansen", func(a *directory.Account) { a.Inactive = "unpaid" }) }, false, false, false},
		"account edited":   {func(f *fixture) { f.putAccount("jansen", func(a *directory.Account) { a.Quota = 1 << 30 }) }, true, true, true},
		"password rehashed": {func(f *fixture) {
			s, _ := f.auth.deps.Secrets.Secret(relay.Client{Login: "jansen"})
			f.apply(credentials.Renew{Login: "jansen", OldHash: s.Hash, Hash: pwhash.Hash("$other$form")}.Apply)
		}, true, true, true},
	} {
		withFixture(t, func(f *fixture) {
			f.setPassword("jansen", "goed 1")
			f.setPassword("jansen/office", "goed office")
			f.putSecret("jansen", "", atrnSecret)
			password, server, atrn := f.login("jansen", "goed 1"), f.login("jansen/office", "goed office"), f.login("jansen", atrnSecret)
			time.Sleep(time.Second)
			c.change(f)
			f.wantValid(name+", password", password, c.password)
			f.wantValid(name+", sending account", server, c.server)
			f.wantValid(name+", ATRN", atrn, c.atrn)
		})
	}
}

// flakyReader fails while broken is set.
type flakyReader struct {
	kv.Reader
	broken *atomic.Bool
}

func (r flakyReader) Get(key []byte) ([]byte, error) {
	if r.broken.Load() {
		return nil, errors.New("input/output error")
	}
	return r.Reader.Get(key)
}

func TestAWatchSurvivesReadErrorsAndReportsRevocation(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var broken, revoked atomic.Bool
		f.auth.deps.Secrets.R = flakyReader{f.store, &broken}
		f.setPassword("jansen", "goed 1")
		defer f.auth.Watch(f.t.Context(), f.login("jansen", "goed 1"), func(error) { revoked.Store(true) })()
		broken.Store(true)
		if time.Sleep(time.Minute + time.Second); revoked.Load() {
			f.t.Error("a read error ended the session")
		}
		broken.Store(false)
		f.setPassword("jansen", "goed 2")
		if time.Sleep(watchInterval); !revoked.Load() {
			f.t.Error("the session outlived its password")
		}
	})
}

func TestARevokedSecretFailsTemporarily(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen/office", "goed office")
		g := f.login("jansen/office", "goed office")
		f.apply(func(tx kv.Tx) error {
			_, err := credentials.RevokeIssued(tx, mail.At(time.Now()), "jansen", "")
			return err
		})
		f.wantValid("revoked", g, false)
		f.wantLogin("jansen/office", "goed office", customerAddr, mail.Conflict.String()+": the secret of jansen/office was revoked")
		f.wantLogin("jansen/office", "a guess", customerAddr, mail.Denied.String())
	})
}

// radiusFixture has a RADIUS server that accepts the passwords in accepted, or gives no usable answer if that is nil.
type radiusFixture struct {
	*fixture
	accepted atomic.Pointer[map[string]bool]
	requests atomic.Int64
}

func newRadiusFixture(t *testing.T, passwords ...string) *radiusFixture {
	f := &radiusFixture{fixture: newFixture(t)}
	f.accept(passwords...)
	f.cfg.Radius.RecheckInterval = time.Hour
	f.useRadius(RadiusServer{Secret: "s3cret", Address: f.startRadiusServer(func(p *radius.Packet) (*radius.Packet, bool) {
		f.requests.Add(1)
		switch accepted := f.accepted.Load(); {
		case accepted == nil:
			return p.Response(radius.CodeAccessChallenge), true
		case (*accepted)[rfc2865.UserPassword_GetString(p)]:
			return p.Response(radius.CodeAccessAccept), true
		}
		return p.Response(radius.CodeAccessReject), true
	})})
	return f
}

func (f *radiusFixture) accept(passwords ...string) {
	accepted := map[string]bool{}
	for _, p := range passwords {
		accepted[p] = true
	}
	f.accepted.Store(&accepted)
}

// elapse ages the latest RADIUS answers.
func (f *radiusFixture) elapse(age time.Duration) {
	for _, e := range f.auth.rechecks.entries("jansen") {
		e.requestedAt = e.requestedAt.Add(-age)
	}
}

func TestARadiusPasswordIsRecheckedAtTheIntervalButNotEndedByAnOutage(t *testing.T) {
	f := newRadiusFixture(t, "old")
	g := f.login("jansen", "old")
	if f.wantValid("before the interval", g, true); f.requests.Load() != 1 {
		t.Errorf("%d requests before the interval; want 1", f.requests.Load())
	}
	f.accepted.Store(nil)
	f.elapse(time.Hour)
	f.wantValid("during an outage", g, true)

	f.accept("new")
	f.elapse(recheckRetry)
	f.wantValid("after the change", g, false)
	before := f.requests.Load()
	f.elapse(time.Hour)
	if f.wantValid("later", g, false); f.requests.Load() != before {
		t.Error("a rejected password was sent again")
	}
	f.wantLogin("jansen", "old", customerAddr, mail.Denied.String()) // despite the password cache
}

func TestALoginWithAnotherPasswordTriggersARecheck(t *testing.T) {
	f := newRadiusFixture(t, "old", "phone")
	old, phone := f.login("jansen", "old"), f.login("jansen", "phone")
	f.wantValid("one of two passwords", old, true)
	f.accept("new", "phone")
	f.wantValid("the new password", f.login("jansen", "new"), true)
	f.wantValid("the unchanged password", phone, true)

	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	f.auth.Validate(canceled, old) // must not postpone the recheck
	f.wantValid("the old password", old, false)
}

func TestAnEarlierRejectionDoesNotEndALaterSessionFromAnotherNode(t *testing.T) {
	f := newRadiusFixture(t)
	if err := f.auth.Recheck(t.Context(), "jansen", "restored", time.Now()); mail.KindOf(err) != mail.Denied {
		t.Fatalf("Recheck returned %v for a rejected password", err)
	}
	f.accept("restored")
	f.elapse(time.Second)
	if err := f.auth.Recheck(t.Context(), "jansen", "restored", time.Now()); err != nil {
		t.Error(err)
	}
}

func TestOneTimePasswordsAreNotKeptOrRechecked(t *testing.T) {
	f := newRadiusFixture(t, "123456")
	f.cfg.Radius.RecheckInterval = 0
	f.auth.SetConfig(f.cfg)
	g := f.login("jansen", "123456")
	f.accept("654321")
	f.login("jansen", "654321")
	if f.wantValid("a used code", g, true); g.RadiusPassword != "" || f.requests.Load() != 2 {
		t.Errorf("the code was kept, or there were %d requests instead of 2", f.requests.Load())
	}
}

func TestAReusedLoginDoesNotAcceptTheCachedRadiusPassword(t *testing.T) {
	f := newRadiusFixture(t, "former")
	f.login("jansen", "former")
	f.accept("new")
	id, err := f.auth.lookup("jansen")
	if err != nil {
		t.Fatal(err)
	}
	id.account.Created++
	if err := f.auth.checkPassword(t.Context(), &id, "former", customerAddr); mail.KindOf(err) != mail.Denied {
		t.Errorf("the former customer's password gave %v", err)
	}
}
