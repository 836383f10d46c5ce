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

func (w *world) login(name, password string) credentials.Grant {
	w.t.Helper()
	g, err := w.desk.Turning().check(w.t.Context(), name, password, home1)
	if err != nil {
		w.t.Fatal(err)
	}
	return g
}

func (w *world) wantValid(what string, g credentials.Grant, valid bool) {
	w.t.Helper()
	if err := w.desk.Validate(w.t.Context(), g); valid && err != nil || !valid && mail.KindOf(err) != mail.Denied {
		w.t.Errorf("%s: Validate returned %v; want valid = %v", what, err, valid)
	}
}

func TestAGrantEndsOnlyWithItsOwnCredential(t *testing.T) {
	remove := func(c credentials.Remove) func(*world) { return func(w *world) { w.apply(c.Apply) } }
	for name, c := range map[string]struct {
		change                 func(*world)
		password, server, atrn bool // still valid
	}{
		"new password":     {func(w *world) { w.password("jansen", "goed 2") }, false, true, true},
		"password removed": {remove(credentials.Remove{Login: "jansen"}), false, true, true},
		"server removed":   {remove(credentials.Remove{Login: "jansen", Server: "office"}), true, false, true},
		"new ATRN secret":  {func(w *world) { w.keep("jansen", "", atrnSecret+"2") }, true, true, false},
		"ATRN removed":     {remove(credentials.Remove{Login: "jansen", Turn: true}), true, true, false},
		"account closed":   {func(w *world) { w.account("jansen", func(a *directory.Account) { a.Inactive = "unpaid" }) }, false, false, false},
		"account edited":   {func(w *world) { w.account("jansen", func(a *directory.Account) { a.Quota = 1 << 30 }) }, true, true, true},
		"password rehashed": {func(w *world) {
			s, _ := w.desk.deps.Secrets.Secret(relay.Client{Login: "jansen"})
			w.apply(credentials.Renew{Login: "jansen", Was: s.Hash, Hash: pwhash.Hash("$other$form")}.Apply)
		}, true, true, true},
	} {
		in(t, func(w *world) {
			w.password("jansen", "goed 1")
			w.password("jansen/office", "goed office")
			w.keep("jansen", "", atrnSecret)
			password, server, atrn := w.login("jansen", "goed 1"), w.login("jansen/office", "goed office"), w.login("jansen", atrnSecret)
			time.Sleep(time.Second)
			c.change(w)
			w.wantValid(name+", password", password, c.password)
			w.wantValid(name+", sending account", server, c.server)
			w.wantValid(name+", ATRN", atrn, c.atrn)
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
	in(t, func(w *world) {
		var broken, revoked atomic.Bool
		w.desk.deps.Secrets.R = flakyReader{w.rows, &broken}
		w.password("jansen", "goed 1")
		defer w.desk.Watch(w.t.Context(), w.login("jansen", "goed 1"), func(error) { revoked.Store(true) })()
		broken.Store(true)
		if time.Sleep(time.Minute + time.Second); revoked.Load() {
			w.t.Error("a read error ended the session")
		}
		broken.Store(false)
		w.password("jansen", "goed 2")
		if time.Sleep(watchInterval); !revoked.Load() {
			w.t.Error("the session outlived its password")
		}
	})
}

func TestARevokedSecretFailsTemporarily(t *testing.T) {
	in(t, func(w *world) {
		w.password("jansen/office", "goed office")
		g := w.login("jansen/office", "goed office")
		w.apply(func(tx kv.Tx) error {
			_, err := credentials.RevokeIssued(tx, mail.At(time.Now()), "jansen", "")
			return err
		})
		w.wantValid("revoked", g, false)
		w.want("jansen/office", "goed office", home1, mail.Conflict.String()+": the secret of jansen/office was revoked")
		w.want("jansen/office", "a guess", home1, mail.Denied.String())
	})
}

// radiusWorld has a RADIUS server that accepts the passwords in accepted, or gives no usable answer if that is nil.
type radiusWorld struct {
	*world
	accepted atomic.Pointer[map[string]bool]
	requests atomic.Int64
}

func newRadiusWorld(t *testing.T, passwords ...string) *radiusWorld {
	w := &radiusWorld{world: newWorld(t)}
	w.accept(passwords...)
	w.cfg.Radius.Timeout, w.cfg.Radius.Recheck = 30*time.Second, time.Hour
	w.asksRadius(RadiusServer{Secret: "s3cret", Address: accessServer(t, func(p *radius.Packet) (*radius.Packet, bool) {
		w.requests.Add(1)
		switch accepted := w.accepted.Load(); {
		case accepted == nil:
			return p.Response(radius.CodeAccessChallenge), true
		case (*accepted)[rfc2865.UserPassword_GetString(p)]:
			return p.Response(radius.CodeAccessAccept), true
		}
		return p.Response(radius.CodeAccessReject), true
	})})
	return w
}

func (w *radiusWorld) accept(passwords ...string) {
	accepted := map[string]bool{}
	for _, p := range passwords {
		accepted[p] = true
	}
	w.accepted.Store(&accepted)
}

// elapse ages the latest RADIUS answers.
func (w *radiusWorld) elapse(d time.Duration) {
	for _, e := range w.desk.rechecks.entries("jansen") {
		e.asked = e.asked.Add(-d)
	}
}

func TestARadiusPasswordIsRecheckedAtTheIntervalButNotEndedByAnOutage(t *testing.T) {
	w := newRadiusWorld(t, "old")
	g := w.login("jansen", "old")
	if w.wantValid("before the interval", g, true); w.requests.Load() != 1 {
		t.Errorf("%d requests before the interval; want 1", w.requests.Load())
	}
	w.accepted.Store(nil)
	w.elapse(time.Hour)
	w.wantValid("during an outage", g, true)

	w.accept("new")
	w.elapse(recheckRetry)
	w.wantValid("after the change", g, false)
	before := w.requests.Load()
	w.elapse(time.Hour)
	if w.wantValid("later", g, false); w.requests.Load() != before {
		t.Error("a rejected password was sent again")
	}
	w.want("jansen", "old", home1, mail.Denied.String()) // although the login cache has it
}

func TestALoginWithAnotherPasswordTriggersARecheck(t *testing.T) {
	w := newRadiusWorld(t, "old", "phone")
	old, phone := w.login("jansen", "old"), w.login("jansen", "phone")
	w.wantValid("one of two passwords", old, true)
	w.accept("new", "phone")
	w.wantValid("the new password", w.login("jansen", "new"), true)
	w.wantValid("the unchanged password", phone, true)

	gone, cancel := context.WithCancel(t.Context())
	cancel()
	w.desk.Validate(gone, old) // must not postpone the recheck
	w.wantValid("the old password", old, false)
}

func TestAnEarlierRejectionDoesNotEndALaterSessionFromAnotherNode(t *testing.T) {
	w := newRadiusWorld(t)
	if err := w.desk.Recheck(t.Context(), "jansen", "restored", time.Now()); mail.KindOf(err) != mail.Denied {
		t.Fatalf("Recheck returned %v for a rejected password", err)
	}
	w.accept("restored")
	w.elapse(time.Second)
	if err := w.desk.Recheck(t.Context(), "jansen", "restored", time.Now()); err != nil {
		t.Error(err)
	}
}

func TestOneTimePasswordsAreNotKeptOrRechecked(t *testing.T) {
	w := newRadiusWorld(t, "123456")
	w.cfg.Radius.Recheck = 0
	w.desk.SetConfig(w.cfg)
	g := w.login("jansen", "123456")
	w.accept("654321")
	w.login("jansen", "654321")
	if w.wantValid("a used code", g, true); g.Radius != "" || w.requests.Load() != 2 {
		t.Errorf("the code was kept, or there were %d requests instead of 2", w.requests.Load())
	}
}

func TestAReusedLoginDoesNotAcceptTheCachedRadiusPassword(t *testing.T) {
	w := newRadiusWorld(t, "former")
	w.login("jansen", "former")
	w.accept("new")
	who, err := w.desk.find("jansen")
	if err != nil {
		t.Fatal(err)
	}
	who.account.Created++
	if err := w.desk.judge(t.Context(), &who, "former", home1); mail.KindOf(err) != mail.Denied {
		t.Errorf("the former customer's password gave %v", err)
	}
}
