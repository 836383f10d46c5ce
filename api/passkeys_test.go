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

const pagesURL = "https://mail.provider.example"

// withPasskeys says where the pages are, and gives the cluster a key.
func (w *town) withPasskeys() {
	w.t.Helper()
	w.setDeps(func(d *Deps) { d.PagesURL = func() string { return pagesURL + "/" } })
	w.must(nil, w.apply(func(m *spool.Txn) error {
		_, err := policy.PutKey{Secret: []byte("0123456789abcdef0123456789abcdef")}.Apply(m.Tx, m.Now)
		return err
	}))
}

// device is a passkey, and what it calls its owner.
type device struct {
	*harness.Passkey
	user []byte
}

// addPasskey makes one for who is logged in.
func (w *town) addPasskey(c *client.Client, name string) (device, error) {
	w.t.Helper()
	q, err := c.NewPasskey(w.ctx())
	w.must(nil, err)
	d := device{harness.NewPasskey(pagesURL, q.Host), q.User}
	return d, c.PutPasskey(w.ctx(), d.begin(name, q.Challenge))
}

func (d device) begin(name string, question []byte) wire.PutPasskey {
	p := wire.PutPasskey{Name: name}
	p.ClientData, p.Authenticator, p.Key = d.Begin(question)
	return p
}

func (d device) answer(question []byte) wire.LogIn {
	a := &wire.PasskeyAnswer{ID: d.ID, User: d.user}
	a.ClientData, a.Authenticator, a.Signature = d.Answer(question)
	return wire.LogIn{Passkey: a}
}

// logsIn asks for a question and answers it.
func (w *town) logsIn(d device) (*client.Client, error) {
	w.t.Helper()
	q, err := w.as("").AskPasskey(w.ctx())
	w.must(nil, err)
	in, err := w.as("").LogIn(w.ctx(), d.answer(q.Challenge))
	return w.as(in.Token), err
}

func TestWhoHasAPasskeyNeedsNeitherPasswordNorCode(t *testing.T) {
	w := newTown(t)
	w.withPasskeys()
	w.person("marloes", "operator")
	w.account("jansen")
	for name, password := range map[string]string{"marloes": longPassword, "jansen": "jansenjansen"} {
		s := w.logIn(name, password)
		w.must(s.PutFactor(w.ctx(), wire.PutFactor{Secret: "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP", Code: "right"}))
		d, err := w.addPasskey(s, " my  telephone ")
		w.must(nil, err)
		in, err := w.logsIn(d)
		w.must(nil, err)
		if me, err := in.Me(w.ctx()); err != nil || !strings.HasSuffix(me.Name, "/"+name) {
			t.Errorf("%s is %+v, %v", name, me, err)
		}
		all := collect(t, in.OwnPasskeys(w.ctx()))
		if len(all) != 1 || all[0].Name != "my telephone" || all[0].Used.IsZero() {
			t.Fatalf("%s has %+v", name, all)
		}
		wantKind(t, w.as("").PutPasskey(w.ctx(), wire.PutPasskey{}), mail.Denied, "")
		w.must(nil, in.RemovePasskey(w.ctx(), all[0].ID))
		wantKind(t, s.RemovePasskey(w.ctx(), all[0].ID), mail.NotFound, "")
		_, err = w.logsIn(d)
		wantKind(t, err, mail.Denied, "")
	}
}

func TestAnAnswerIsGoodOnceAndForItsQuestion(t *testing.T) {
	w := newTown(t)
	w.withPasskeys()
	w.person("marloes", "operator")
	w.person("pieter", "operator")
	marloes, pieter := w.logIn("marloes", longPassword), w.logIn("pieter", longPassword)
	d, err := w.addPasskey(marloes, "telephone")
	w.must(nil, err)

	ask := func() []byte {
		q, err := w.as("").AskPasskey(w.ctx())
		w.must(nil, err)
		return q.Challenge
	}
	once := d.answer(ask())
	w.must(w.as("").LogIn(w.ctx(), once))
	_, err = w.as("").LogIn(w.ctx(), once)
	wantKind(t, err, mail.Denied, "")
	_, err = w.as("").LogIn(w.ctx(), d.answer([]byte("a question that nobody has asked")))
	wantKind(t, err, mail.Denied, "")
	other := d
	other.user = []byte("pieter")
	_, err = w.as("").LogIn(w.ctx(), other.answer(ask()))
	wantKind(t, err, mail.Denied, "")

	// What one is asked about a new passkey is no question for another, nor for a log-in.
	q, err := marloes.NewPasskey(w.ctx())
	w.must(nil, err)
	if len(q.Have) != 1 || string(q.Have[0]) != string(d.ID) {
		t.Errorf("the browser does not hear which she has: %x", q.Have)
	}
	wantKind(t, pieter.PutPasskey(w.ctx(), device{harness.NewPasskey(pagesURL, q.Host), nil}.begin("hers", q.Challenge)), mail.Denied, "")
	_, err = w.as("").LogIn(w.ctx(), d.answer(q.Challenge))
	wantKind(t, err, mail.Denied, "")
	wantKind(t, marloes.PutPasskey(w.ctx(), d.begin("again", q.Challenge)), mail.Exists, "")
	wantKind(t, marloes.PutPasskey(w.ctx(), d.begin(" ", q.Challenge)), mail.Invalid, "")
}

func TestWhatKeepsSomebodyOutKeepsHisPasskeyOut(t *testing.T) {
	yes, gone := true, "moved away"
	for name, change := range map[string]func(w *town){
		"closed":  func(w *town) { w.must(w.admin.PutPerson(w.ctx(), "marloes", wire.PutPerson{Closed: &yes})) },
		"removed": func(w *town) { run(t, w.admin.RemovePerson(w.ctx(), "marloes", "")) },
		"lost":    func(w *town) { run(t, w.admin.DropPasskeys(w.ctx(), "person/marloes", "", "stolen")) },
		"no site": func(w *town) {
			w.setDeps(func(d *Deps) { d.PagesURL = func() string { return "https://192.0.2.1" } })
		},
		"the customer": func(w *town) { w.must(w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Inactive: &gone})) },
	} {
		w := newTown(t)
		w.withPasskeys()
		who, password := "marloes", longPassword
		if w.person(who, "operator"); name == "the customer" {
			who, password = "jansen", "jansenjansen"
			w.account("jansen")
		}
		d, err := w.addPasskey(w.logIn(who, password), "telephone")
		w.must(nil, err)
		q, err := w.as("").AskPasskey(w.ctx())
		w.must(nil, err)
		change(w)
		if _, err := w.as("").LogIn(w.ctx(), d.answer(q.Challenge)); err == nil {
			t.Errorf("%s: she gets in", name)
		}
	}
}

func TestAPasskeyIsBothFactorsWhereTheyAreNeeded(t *testing.T) {
	w := newTown(t)
	w.withPasskeys()
	w.person("marloes", "operator")
	d, err := w.addPasskey(w.logIn("marloes", longPassword), "telephone")
	w.must(nil, err)
	w.setDeps(func(d *Deps) { d.NeedFactor = func() bool { return true } })
	by := map[string]*client.Client{"password": w.logIn("marloes", longPassword)}
	by["passkey"], err = w.logsIn(d)
	w.must(nil, err)
	for how, c := range by {
		if me, err := c.Me(w.ctx()); err != nil || me.Need != (how == "password") {
			t.Errorf("by %s: %+v, %v", how, me, err)
		}
	}
}

func TestAnOldLogInAddsNoPasskey(t *testing.T) {
	w := newTown(t)
	w.withPasskeys()
	w.person("marloes", "operator")
	s := w.logIn("marloes", longPassword)
	d, err := w.addPasskey(s, "telephone")
	w.must(nil, err)
	w.ahead += time.Hour
	_, err = w.addPasskey(s, "tablet")
	wantKind(t, err, mail.Denied, "")
	id := users.PasskeyDigest(d.ID)
	wantKind(t, s.RemovePasskey(w.ctx(), hex.EncodeToString(id[:])), mail.Denied, "")
}
