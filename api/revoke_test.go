package api

import (
	"bytes"
	"context"
	"crypto/sha256"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// radiusAuthenticator simulates RADIUS rechecks against a password that the test can change.
type radiusAuthenticator struct {
	fakeAuthenticator
	password *atomic.Value
}

func (auth radiusAuthenticator) Recheck(_ context.Context, _ mail.Login, password credentials.Cleartext, _ time.Time) error {
	if string(password) != auth.password.Load() {
		return mail.Fail(mail.Denied, "rejected")
	}
	return nil
}

func TestASessionEndsWhenRadiusRejectsItsPassword(t *testing.T) {
	fx, password := newFixture(t), &atomic.Value{}
	password.Store("jansenjansen")
	fx.setDeps(func(d *Deps) { d.Auth = radiusAuthenticator{fakeAuthenticator{fx}, password} })
	fx.addAccount("jansen")
	plain := fx.logIn("jansen", "jansenjansen")
	fx.must(plain.Enable2FA(fx.ctx(), wire.Enable2FA{Secret: "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP", Code: "right"}))
	half, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Name: "jansen", Password: "jansenjansen"})
	fx.must(nil, err)
	full, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Link: half.Link, Code: "right"})
	fx.must(nil, err)
	withCode := fx.clientWithToken(full.Token)
	if !fx.isLoggedIn(plain) || !fx.isLoggedIn(withCode) {
		t.Fatal("a session ended although its password is valid")
	}
	for s := range fx.Users().Sessions("", &err) {
		if bytes.Contains(kv.Encode(s), []byte("jansenjansen")) {
			t.Error("the session record has the password in clear")
		}
		if _, err := identity.OpenPassword(string(s.Digest[:]), s.SealedPassword); err == nil {
			t.Error("the password can be decrypted without the token")
		}
	}
	password.Store("another")
	if fx.isLoggedIn(plain) || fx.isLoggedIn(withCode) {
		t.Error("a session outlived its password")
	}
	if left := collect(t, fx.admin.Sessions(fx.ctx(), "")); len(left) != 0 {
		t.Errorf("other nodes would still accept %+v", left)
	}
}

func TestRemovingAPasskeyEndsOnlyItsSessions(t *testing.T) {
	fx := newFixture(t)
	fx.enablePasskeys()
	fx.addUser("marloes", "operator")
	byPassword := fx.logIn("marloes", longPassword)
	stolen, err := fx.addPasskey(byPassword, "stolen")
	fx.must(nil, err)
	kept, err := fx.addPasskey(byPassword, "kept")
	fx.must(nil, err)
	thief, err := fx.logInWithPasskey(stolen)
	fx.must(nil, err)
	owner, err := fx.logInWithPasskey(kept)
	fx.must(nil, err)
	fx.must(nil, fx.RemovePasskey(fx.ctx(), users.RemovePasskey{Principal: "person/marloes", Digest: users.PasskeyDigest(stolen.ID)}))
	if a, b, c := fx.isLoggedIn(thief), fx.isLoggedIn(owner), fx.isLoggedIn(byPassword); a || !b || !c {
		t.Errorf("sessions by the removed passkey, the other one and the password are valid: %v, %v, %v", a, b, c)
	}
}

func TestAPartnersRunningRequestLosesAccessWithTheCustomer(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("acme", "partner")
	fx.must(nil, fx.AssignPartner(fx.ctx(), users.AssignPartner{Login: "jansen", Partner: "acme"}))
	in, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Name: "acme", Password: longPassword})
	fx.must(nil, err)
	c, err := fx.server.callerForToken(fx.ctx(), in.Token)
	fx.must(nil, err)
	c, err = fx.server.actOnBehalf(c, "jansen")
	if fx.must(nil, err); fx.server.hasLostAccess(fx.ctx(), in.Token, c) {
		t.Error("access was lost without a change")
	}
	if fx.must(nil, fx.AssignPartner(fx.ctx(), users.AssignPartner{Login: "jansen"})); !fx.server.hasLostAccess(fx.ctx(), in.Token, c) {
		t.Error("the former partner keeps access")
	}
}

func TestAFormerPartnersSecretIsListedAsRevoked(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.must(nil, fx.admin.PutRelayServer(fx.ctx(), "jansen", "office", ""))
	fx.must(fx.admin.SetPassword(fx.ctx(), "jansen", "office", wire.SetPassword{}))
	before := collect(t, fx.admin.Passwords(fx.ctx(), "jansen"))[0]
	fx.must(nil, fx.apply(func(txn *spool.Txn) error {
		_, err := credentials.RevokeIssued(txn.Tx, txn.Now, "jansen", before.By)
		return err
	}))
	if after := collect(t, fx.admin.Passwords(fx.ctx(), "jansen"))[0]; !before.Revoked.IsZero() || after.Revoked.IsZero() {
		t.Errorf("before: %+v; after: %+v", before, after)
	}
}

func TestRevokingATokenEndsItsRunningRequests(t *testing.T) {
	s := newFixture(t).server
	// serve runs a handler that calls write once a second for a minute. The token is revoked after 12 seconds.
	serve := func(handler func(rw http.ResponseWriter, r *http.Request, repeat func(write func() error) error)) (body string, aborted bool) {
		synctest.Test(t, func(*testing.T) {
			s.tokens.Store(&tokenSet{[]token{{name: "t", scope: endpoint.ScopeAdmin, digest: sha256.Sum256([]byte("secret"))}}})
			time.AfterFunc(12*time.Second, func() { s.tokens.Store(&tokenSet{}) })
			out, r := httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil)
			r.Header.Set("Authorization", "Bearer secret")
			defer func() { body, aborted = out.Body.String(), recover() == http.ErrAbortHandler }()
			s.requireToken(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
				handler(rw, r, func(write func() error) (err error) {
					for i := 0; i < 60 && err == nil; i++ {
						err = write()
						time.Sleep(time.Second)
					}
					return err
				})
			})).ServeHTTP(out, r)
		})
		return body, aborted
	}
	body, aborted := serve(func(rw http.ResponseWriter, _ *http.Request, repeat func(func() error) error) {
		repeat(func() error { _, err := rw.Write([]byte("x")); return err })
	})
	if !aborted || len(body) < 12 || len(body) > 17 {
		t.Errorf("a download sent %d parts; aborted: %v", len(body), aborted)
	}
	body, aborted = serve(func(rw http.ResponseWriter, r *http.Request, repeat func(func() error) error) {
		s.resources.streams.Stream(func(emit func(any) error) error {
			return repeat(func() error { return emit(wire.PartnerCustomer{Login: "jansen"}) })
		}).Body(humago.NewContext(&huma.Operation{}, r, rw))
	})
	if n := strings.Count(body, "jansen"); aborted || n < 12 || n > 17 || !strings.Contains(body, "was revoked") {
		t.Errorf("a stream sent %q; aborted: %v", body, aborted)
	}
}

// readHook runs a function when it is read, and has no data.
type readHook func()

func (f readHook) Read([]byte) (int, error) { f(); return 0, io.EOF }

func TestARequestChangesNothingIfItsTokenIsRevokedDuringTheUpload(t *testing.T) {
	for _, c := range []struct{ method, path, contentType, body string }{
		{"PUT", "/accounts/late", "application/json", `{"login":"late"}`},
		{"POST", "/import/accounts", "text/csv", "login,quota\nlate,50MiB\n"},
	} {
		for _, revoke := range []bool{false, true} {
			fx := newFixture(t)
			s := fx.server
			s.tokens.Store(&tokenSet{[]token{{name: "t", scope: endpoint.ScopeAdmin, digest: sha256.Sum256([]byte("secret"))}}})
			r := httptest.NewRequest(c.method, wire.Prefix+c.path, io.MultiReader(strings.NewReader(c.body), readHook(func() {
				if revoke {
					s.tokens.Store(&tokenSet{})
				}
			})))
			r.Header.Set("Authorization", "Bearer secret")
			r.Header.Set("Content-Type", c.contentType)
			out := httptest.NewRecorder()
			s.local.ServeHTTP(out, r)
			if a, err := fx.Directory().Account("late"); err != nil || (a == nil) != revoke {
				t.Errorf("%s, revoked %v: the account is %+v (%v); response: %s", c.path, revoke, a, err, out.Body)
			}
		}
	}
}
