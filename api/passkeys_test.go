package api

import (
	"encoding/hex"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/harness"
)

const portalURL = "https://mail.provider.example"

// enablePasskeys sets the portal URL and creates the cluster's signing key.
func (fx *fixture) enablePasskeys() {
	fx.t.Helper()
	fx.setDeps(func(d *Deps) { d.PortalURL = func() string { return portalURL + "/" } })
	fx.must(nil, fx.apply(func(txn *spool.Txn) error {
		_, err := policy.PutKey{Secret: []byte("0123456789abcdef0123456789abcdef")}.Apply(txn.Tx, txn.Now)
		return err
	}))
}

// device is a simulated passkey and the user handle stored with it.
type device struct {
	*harness.Passkey
	user []byte
}

// addPasskey registers a new passkey for the user of c.
func (fx *fixture) addPasskey(c *client.Client, name string) (device, error) {
	fx.t.Helper()
	q, err := c.NewPasskey(fx.ctx())
	fx.must(nil, err)
	d := device{harness.NewPasskey(portalURL, q.Host), q.User}
	return d, c.PutPasskey(fx.ctx(), d.register(name, q.Challenge))
}

func (d device) register(name string, challenge []byte) wire.PutPasskey {
	p := wire.PutPasskey{Name: name}
	p.ClientData, p.Authenticator, p.Key = d.Register(challenge)
	return p
}

func (d device) assert(challenge []byte) wire.LogIn {
	a := &wire.PasskeyAssertion{ID: d.ID, User: d.user}
	a.ClientData, a.Authenticator, a.Signature = d.Authenticate(challenge)
	return wire.LogIn{Passkey: a}
}

// logInWithPasskey requests a challenge and logs in with d's assertion.
func (fx *fixture) logInWithPasskey(d device) (*client.Client, error) {
	fx.t.Helper()
	q, err := fx.clientWithToken("").StartPasskeyLogin(fx.ctx())
	fx.must(nil, err)
	in, err := fx.clientWithToken("").LogIn(fx.ctx(), d.assert(q.Challenge))
	return fx.clientWithToken(in.Token), err
}

func TestPasskeyLoginNeedsNeitherPasswordNorCode(t *testing.T) {
	fx := newFixture(t)
	fx.enablePasskeys()
	fx.addUser("marloes", "operator")
	fx.addAccount("jansen")
	for name, password := range map[string]string{"marloes": longPassword, "jansen": "jansenjansen"} {
		s := fx.logIn(name, password)
		fx.must(s.Enable2FA(fx.ctx(), wire.Enable2FA{Secret: "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP", Code: "right"}))
		d, err := fx.addPasskey(s, " my  telephone ")
		fx.must(nil, err)
		in, err := fx.logInWithPasskey(d)
		fx.must(nil, err)
		if me, err := in.Me(fx.ctx()); err != nil || !strings.HasSuffix(me.Name, "/"+name) {
			t.Errorf("%s is %+v, %v", name, me, err)
		}
		all := collect(t, in.OwnPasskeys(fx.ctx()))
		if len(all) != 1 || all[0].Name != "my telephone" || all[0].Used.IsZero() {
			t.Fatalf("%s has %+v", name, all)
		}
		wantKind(t, fx.clientWithToken("").PutPasskey(fx.ctx(), wire.PutPasskey{}), mail.Denied, "")
		fx.must(nil, in.RemovePasskey(fx.ctx(), all[0].ID))
		wantKind(t, s.RemovePasskey(fx.ctx(), all[0].ID), mail.NotFound, "")
		_, err = fx.logInWithPasskey(d)
		wantKind(t, err, mail.Denied, "")
	}
}

func TestAnAssertionIsValidOnceAndForItsChallenge(t *testing.T) {
	fx := newFixture(t)
	fx.enablePasskeys()
	fx.addUser("marloes", "operator")
	fx.addUser("pieter", "operator")
	marloes, pieter := fx.logIn("marloes", longPassword), fx.logIn("pieter", longPassword)
	d, err := fx.addPasskey(marloes, "telephone")
	fx.must(nil, err)

	newChallenge := func() []byte {
		q, err := fx.clientWithToken("").StartPasskeyLogin(fx.ctx())
		fx.must(nil, err)
		return q.Challenge
	}
	once := d.assert(newChallenge())
	fx.must(fx.clientWithToken("").LogIn(fx.ctx(), once))
	_, err = fx.clientWithToken("").LogIn(fx.ctx(), once)
	wantKind(t, err, mail.Denied, "")
	_, err = fx.clientWithToken("").LogIn(fx.ctx(), d.assert([]byte("a question that nobody has asked")))
	wantKind(t, err, mail.Denied, "")
	other := d
	other.user = []byte("pieter")
	_, err = fx.clientWithToken("").LogIn(fx.ctx(), other.assert(newChallenge()))
	wantKind(t, err, mail.Denied, "")

	// A registration challenge is not valid for another user or for logging in.
	q, err := marloes.NewPasskey(fx.ctx())
	fx.must(nil, err)
	if len(q.Have) != 1 || string(q.Have[0]) != string(d.ID) {
		t.Errorf("the existing passkey is not listed for the browser: %x", q.Have)
	}
	wantKind(t, pieter.PutPasskey(fx.ctx(), device{harness.NewPasskey(portalURL, q.Host), nil}.register("hers", q.Challenge)), mail.Denied, "")
	_, err = fx.clientWithToken("").LogIn(fx.ctx(), d.assert(q.Challenge))
	wantKind(t, err, mail.Denied, "")
	wantKind(t, marloes.PutPasskey(fx.ctx(), d.register("again", q.Challenge)), mail.Exists, "")
	wantKind(t, marloes.PutPasskey(fx.ctx(), d.register(" ", q.Challenge)), mail.Invalid, "")
}

func TestAPasskeyDoesNotBypassRevokedAccess(t *testing.T) {
	yes, gone := true, "moved away"
	for name, change := range map[string]func(fx *fixture){
		"closed":  func(fx *fixture) { fx.must(fx.admin.PutUser(fx.ctx(), "marloes", wire.PutUser{Closed: &yes})) },
		"removed": func(fx *fixture) { noError(t, fx.admin.RemoveUser(fx.ctx(), "marloes", "")) },
		"lost":    func(fx *fixture) { noError(t, fx.admin.RevokePasskeys(fx.ctx(), "person/marloes", "", "stolen")) },
		"no site": func(fx *fixture) {
			fx.setDeps(func(d *Deps) { d.PortalURL = func() string { return "https://192.0.2.1" } })
		},
		"the customer": func(fx *fixture) {
			fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Inactive: &gone}))
		},
	} {
		fx := newFixture(t)
		fx.enablePasskeys()
		login, password := "marloes", longPassword
		if fx.addUser(login, "operator"); name == "the customer" {
			login, password = "jansen", "jansenjansen"
			fx.addAccount("jansen")
		}
		d, err := fx.addPasskey(fx.logIn(login, password), "telephone")
		fx.must(nil, err)
		q, err := fx.clientWithToken("").StartPasskeyLogin(fx.ctx())
		fx.must(nil, err)
		change(fx)
		if _, err := fx.clientWithToken("").LogIn(fx.ctx(), d.assert(q.Challenge)); err == nil {
			t.Errorf("%s: the login succeeded", name)
		}
	}
}

func TestAPasskeyIsBothFactorsWhereTheyAreNeeded(t *testing.T) {
	fx := newFixture(t)
	fx.enablePasskeys()
	fx.addUser("marloes", "operator")
	d, err := fx.addPasskey(fx.logIn("marloes", longPassword), "telephone")
	fx.must(nil, err)
	fx.setDeps(func(d *Deps) { d.Require2FA = func() bool { return true } })
	by := map[string]*client.Client{"password": fx.logIn("marloes", longPassword)}
	by["passkey"], err = fx.logInWithPasskey(d)
	fx.must(nil, err)
	for how, c := range by {
		if me, err := c.Me(fx.ctx()); err != nil || me.Need != (how == "password") {
			t.Errorf("by %s: %+v, %v", how, me, err)
		}
	}
}

func TestAnOldLogInAddsNoPasskey(t *testing.T) {
	fx := newFixture(t)
	fx.enablePasskeys()
	fx.addUser("marloes", "operator")
	s := fx.logIn("marloes", longPassword)
	d, err := fx.addPasskey(s, "telephone")
	fx.must(nil, err)
	fx.clockOffset += time.Hour
	_, err = fx.addPasskey(s, "tablet")
	wantKind(t, err, mail.Denied, "")
	id := users.PasskeyDigest(d.ID)
	wantKind(t, s.RemovePasskey(fx.ctx(), hex.EncodeToString(id[:])), mail.Denied, "")
}
