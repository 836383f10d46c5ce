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

// radiusGate rechecks passwords against one that a test can change.
type radiusGate struct {
	gate
	password *atomic.Value
}

func (g radiusGate) Recheck(_ context.Context, _ mail.Login, password credentials.Cleartext, _ time.Time) error {
	if string(password) != g.password.Load() {
		return mail.Fail(mail.Denied, "rejected")
	}
	return nil
}

func TestASessionEndsWhenRadiusRejectsItsPassword(t *testing.T) {
	w, password := newTown(t), &atomic.Value{}
	password.Store("jansenjansen")
	w.setDeps(func(d *Deps) { d.Gate = radiusGate{gate{w}, password} })
	w.account("jansen")
	plain := w.logIn("jansen", "jansenjansen")
	w.must(plain.PutFactor(w.ctx(), wire.PutFactor{Secret: "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP", Code: "right"}))
	half, err := w.as("").LogIn(w.ctx(), wire.LogIn{Name: "jansen", Password: "jansenjansen"})
	w.must(nil, err)
	full, err := w.as("").LogIn(w.ctx(), wire.LogIn{Link: half.Link, Code: "right"})
	w.must(nil, err)
	withCode := w.as(full.Token)
	if !w.in(plain) || !w.in(withCode) {
		t.Fatal("a session ended although its password is valid")
	}
	for s := range w.Users().Sessions("", &err) {
		if bytes.Contains(kv.Encode(s), []byte("jansenjansen")) {
			t.Error("the session record has the password in clear")
		}
		if _, err := identity.OpenPassword(string(s.Digest[:]), s.SealedPassword); err == nil {
			t.Error("the password can be decrypted without the token")
		}
	}
	password.Store("another")
	if w.in(plain) || w.in(withCode) {
		t.Error("a session outlived its password")
	}
	if left := collect(t, w.admin.Sessions(w.ctx(), "")); len(left) != 0 {
		t.Errorf("other nodes would still accept %+v", left)
	}
}

func TestRemovingAPasskeyEndsOnlyItsSessions(t *testing.T) {
	w := newTown(t)
	w.withPasskeys()
	w.person("marloes", "operator")
	byPassword := w.logIn("marloes", longPassword)
	stolen, err := w.addPasskey(byPassword, "stolen")
	w.must(nil, err)
	kept, err := w.addPasskey(byPassword, "kept")
	w.must(nil, err)
	thief, err := w.logsIn(stolen)
	w.must(nil, err)
	owner, err := w.logsIn(kept)
	w.must(nil, err)
	w.must(nil, w.RemovePasskey(w.ctx(), users.RemovePasskey{Principal: "person/marloes", Digest: users.PasskeyDigest(stolen.ID)}))
	if a, b, c := w.in(thief), w.in(owner), w.in(byPassword); a || !b || !c {
		t.Errorf("sessions by the removed passkey, the other one and the password are valid: %v, %v, %v", a, b, c)
	}
}

func TestAPartnersRunningRequestLosesAccessWithTheCustomer(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.person("acme", "partner")
	w.must(nil, w.Bring(w.ctx(), users.AssignPartner{Login: "jansen", Partner: "acme"}))
	in, err := w.as("").LogIn(w.ctx(), wire.LogIn{Name: "acme", Password: longPassword})
	w.must(nil, err)
	c, err := w.server.callerBy(w.ctx(), in.Token)
	w.must(nil, err)
	c, err = w.server.onBehalf(c, "jansen")
	if w.must(nil, err); w.server.lostAccess(w.ctx(), in.Token, c) {
		t.Error("access was lost without a change")
	}
	if w.must(nil, w.Bring(w.ctx(), users.AssignPartner{Login: "jansen"})); !w.server.lostAccess(w.ctx(), in.Token, c) {
		t.Error("the former partner keeps access")
	}
}

func TestAFormerPartnersSecretIsListedAsRevoked(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.must(nil, w.admin.PutRelayServer(w.ctx(), "jansen", "office", ""))
	w.must(w.admin.SetPassword(w.ctx(), "jansen", "office", wire.SetPassword{}))
	before := collect(t, w.admin.Passwords(w.ctx(), "jansen"))[0]
	w.must(nil, w.apply(func(m *spool.Txn) error {
		_, err := credentials.RevokeIssued(m.Tx, m.Now, "jansen", before.By)
		return err
	}))
	if after := collect(t, w.admin.Passwords(w.ctx(), "jansen"))[0]; !before.Revoked.IsZero() || after.Revoked.IsZero() {
		t.Errorf("before: %+v; after: %+v", before, after)
	}
}

func TestRevokingATokenEndsItsRunningRequests(t *testing.T) {
	s := newTown(t).server
	// serve runs a handler that calls write once a second for a minute. The token is revoked after 12 seconds.
	serve := func(handler func(w http.ResponseWriter, r *http.Request, repeat func(write func() error) error)) (body string, aborted bool) {
		synctest.Test(t, func(*testing.T) {
			s.tokens.Store(&tokenSet{[]token{{name: "t", scope: endpoint.ScopeAdmin, digest: sha256.Sum256([]byte("secret"))}}})
			time.AfterFunc(12*time.Second, func() { s.tokens.Store(&tokenSet{}) })
			out, r := httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil)
			r.Header.Set("Authorization", "Bearer secret")
			defer func() { body, aborted = out.Body.String(), recover() == http.ErrAbortHandler }()
			s.bearer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				handler(w, r, func(write func() error) (err error) {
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
	body, aborted := serve(func(w http.ResponseWriter, _ *http.Request, repeat func(func() error) error) {
		repeat(func() error { _, err := w.Write([]byte("x")); return err })
	})
	if !aborted || len(body) < 12 || len(body) > 17 {
		t.Errorf("a download sent %d parts; aborted: %v", len(body), aborted)
	}
	body, aborted = serve(func(w http.ResponseWriter, r *http.Request, repeat func(func() error) error) {
		s.resources.streams.Stream(func(emit func(any) error) error {
			return repeat(func() error { return emit(wire.PartnerCustomer{Login: "jansen"}) })
		}).Body(humago.NewContext(&huma.Operation{}, r, w))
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
			w := newTown(t)
			s := w.server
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
			if a, err := w.Directory().Account("late"); err != nil || (a == nil) != revoke {
				t.Errorf("%s, revoked %v: the account is %+v (%v); response: %s", c.path, revoke, a, err, out.Body)
			}
		}
	}
}
