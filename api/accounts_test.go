package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func TestAnAccountThroughItsLife(t *testing.T) {
	fx := newFixture(t)
	put, err := fx.admin.AddAccount(fx.ctx(), wire.Account{Login: "Jansen", Addresses: []string{"192.0.2.10"}, Route: "mail.jansen.example:2525/require", Aliases: []string{"info"}})
	if err != nil || put != (wire.Put{Version: 1, Created: true, Modified: true}) {
		t.Fatal(put, err)
	}
	_, err = fx.admin.AddAccount(fx.ctx(), wire.Account{Login: "jansen"})
	wantKind(t, err, mail.Exists, "jansen already exists")

	put, err = fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Plan: new("paid"), Quota: new(int64(1 << 30)), AddAddresses: []string{"192.0.2.11", "192.0.2.10"},
		RemoveAliases: []string{"INFO"}, AddAliases: []string{"Sales"}, Route: new("")})
	if err != nil || put.Version != 2 {
		t.Fatal(put, err)
	}
	fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 1000, 0)
	got, err := fx.admin.Account(fx.ctx(), "JANSEN")
	if err != nil {
		t.Fatal(err)
	}
	if s := fmt.Sprintln(got.Login, got.Addresses, got.Plan, got.Quota, got.Route, got.Aliases, got.Version, got.QuotaBytes, got.UsedBytes, got.Messages); s !=
		"jansen [192.0.2.10 192.0.2.11] paid 1073741824  [sales] 2 1073741824 1000 1\n" {
		t.Fatal(s)
	}
	if _, err := fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Addresses: &[]string{}, Inactive: new("not paid")}); err != nil {
		t.Fatal(err)
	}
	if got, _ := fx.admin.Account(fx.ctx(), "jansen"); len(got.Addresses) != 0 || got.Inactive != "not paid" || got.Plan != "paid" {
		t.Fatalf("%+v", got)
	}
	noError(t, fx.admin.Suspend(fx.ctx(), wire.Suspension{Scope: "account/jansen", Reason: "invoice 4711"}))
	if err := fx.admin.RemoveAccount(fx.ctx(), "jansen"); err != nil {
		t.Fatal(err)
	}
	if left, err := fx.admin.Suspensions(fx.ctx()); err != nil || len(left) != 0 {
		t.Errorf("the login's next owner would inherit a suspension: %+v, %v", left, err)
	}
	_, err = fx.admin.Account(fx.ctx(), "jansen")
	wantKind(t, err, mail.NotFound, "there is no account jansen")
	wantKind(t, fx.admin.RemoveAccount(fx.ctx(), "jansen"), mail.NotFound, "jansen")
	_, err = fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{})
	wantKind(t, err, mail.NotFound, "jansen")
}

func TestChangingARouteTriggersDelivery(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.enqueue("account/jansen", "els@news.example", "info@jansen.example", 100, time.Hour)
	isWaiting := func() bool {
		q, err := fx.admin.Queue(fx.ctx(), "account/jansen")
		if err != nil {
			t.Fatal(err)
		}
		return q.NextCause != "operator"
	}
	for name, fixRoute := range map[string]func() error{
		"account": func() error {
			_, err := fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Route: new("192.0.2.11")})
			return err
		},
		"domain": func() error {
			_, err := fx.admin.SetDomain(fx.ctx(), "jansen.example", wire.DomainPatch{Route: new("192.0.2.12")})
			return err
		},
	} {
		fx.failAttempt("account/jansen", "connection refused", 0)
		if !isWaiting() {
			t.Fatal("the queue is due before anything was changed")
		}
		if err := fixRoute(); err != nil {
			t.Fatal(err)
		}
		if isWaiting() {
			t.Errorf("%s: mail waits for the timer, though its route was repaired", name)
		}
	}
}

func TestReplacingAnAccountChecksItsVersion(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	if put, err := fx.admin.PutAccount(fx.ctx(), wire.Account{Login: "jansen", Quota: 5, Version: 1}); err != nil || put.Version != 2 {
		t.Fatal(put, err)
	}
	_, err := fx.admin.PutAccount(fx.ctx(), wire.Account{Login: "jansen", Quota: 6, Version: 1})
	wantKind(t, err, mail.Conflict, "version 2, expected 1")
	if put, err := fx.admin.PutAccount(fx.ctx(), wire.Account{Login: "jansen", Quota: 7}); err != nil || put.Version != 3 {
		t.Fatal(put, err)
	}
	code, text := serveRequest(fx.server.admin, "PUT", "/api/v1/accounts/jansen", `{"login":"other"}`)
	if code != 422 || !strings.Contains(text, "the login cannot be changed") {
		t.Fatal(code, text)
	}
}

func TestReplacingAnAccountKeepsAnOmittedName(t *testing.T) {
	fx := newFixture(t)
	for _, a := range []wire.Account{
		{Login: "jansen", Name: new(" Jansen "), Reference: new("7"), Note: new("late")},
		{Login: "jansen", Reference: new("")},
	} {
		if _, err := fx.admin.PutAccount(fx.ctx(), a); err != nil {
			t.Fatal(err)
		}
	}
	_, text := serveRequest(fx.server.admin, "GET", "/api/v1/accounts/jansen", "")
	if !strings.Contains(text, `"name":"Jansen","note":"late"`) {
		t.Error(text)
	}
	_, err := fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Note: new(strings.Repeat("x", 4001))})
	wantKind(t, err, mail.Invalid, "note: the text is too long")
}

func TestWrongFieldsAreNamed(t *testing.T) {
	fx := newFixture(t)
	for word, a := range map[string]wire.Account{
		"character":        {Login: "jan sen"},
		"not an IP addres": {Login: "j", Addresses: []string{"1.2.3"}},
		"gold":             {Login: "j", Plan: "gold"},
		"port":             {Login: "j", Route: "host:x"},
		"contact":          {Login: "j", Contact: "me"},
	} {
		_, err := fx.admin.AddAccount(fx.ctx(), a)
		wantKind(t, err, mail.Invalid, word)
	}
}

func TestAListOfManyAccountsHasACursor(t *testing.T) {
	fx := newFixture(t)
	var items []directory.PutAccount
	for i := range 2*endpoint.PageSize + 50 {
		items = append(items, directory.PutAccount{Account: directory.Account{Login: mail.Login(fmt.Sprintf("a%04d", i))}})
	}
	if _, err := fx.PutAccounts(fx.ctx(), directory.PutAccounts{Items: items}); err != nil {
		t.Fatal(err)
	}
	all := collect(t, fx.admin.Accounts(fx.ctx(), client.Page{}))
	if len(all) != len(items) || all[len(all)-1].Login != "a0449" {
		t.Fatal(len(all))
	}
	some := collect(t, fx.admin.Accounts(fx.ctx(), client.Page{After: "a0210", Limit: 3}))
	if len(some) != 3 || some[0].Login != "a0211" {
		t.Fatal(some)
	}
}

func TestHostileBodiesAreRefusedWithAReason(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	for _, c := range []struct {
		method, path, body string
		code               int
		word               string
	}{
		{"POST", "/accounts", `{"login":"x","colour":"red"}`, 422, "colour"},
		{"POST", "/accounts", `{"login":5}`, 422, "login"},
		{"POST", "/accounts", `{"login":"x","addresses":"1.2.3.4"}`, 422, "addresses"},
		{"POST", "/accounts", `{"login":"x","quota":"20MiB"}`, 422, "quota"},
		{"POST", "/accounts", `{"login":`, 400, "unexpected end"},
		{"POST", "/accounts", ``, 400, "body"},
		{"POST", "/accounts", `[]`, 422, "object"},
		{"POST", "/accounts", `{"login":"` + strings.Repeat("x", 2<<20) + `"}`, 413, "too large"},
		{"POST", "/accounts", strings.Repeat("[", 100_000), 400, ""},
		{"POST", "/logins", `{"login":"jansen","event":"dance"}`, 422, "event"},
		{"POST", "/logins", `{"login":"jansen","address":"no"}`, 422, "IP address"},
		{"POST", "/messages/actions", `{"action":"eat","ids":["0"]}`, 422, "action"},
		{"POST", "/messages/actions", `{"action":"remove","ids":["zzz"]}`, 422, "queue ID"},
		{"POST", "/messages/actions", `{"action":"remove"}`, 422, "exactly one"},
		{"GET", "/accounts?limit=-1", "", 422, "limit"},
		{"GET", "/accounts?limit=x", "", 422, "limit"},
		{"GET", "/messages?sendr=x", "", 422, "sendr"},
		{"GET", "/messages?min_age=old", "", 422, "not a duration"},
		{"GET", "/messages?state=lost", "", 422, "state"},
		{"GET", "/messages?after=x", "", 422, "QUEUE:ID"},
		{"GET", "/messages/nonsense", "", 422, "queue ID"},
		{"GET", "/accounts/a%20b", "", 422, "character"},
		{"GET", "/queues/cellar/x", "", 422, "kind"},
		{"GET", "/nowhere", "", 404, "openapi.json"},
		{"PUT", "/accounts", "{}", 404, "openapi.json"},
		{"POST", "/delivery/suspensions", `{"scope":"some"}`, 422, "use all"},
		{"POST", "/queues/account/jansen/hold", `{"until":"2001-01-01T00:00:00Z"}`, 422, "past"},
	} {
		code, text := fx.rawAdmin(c.method, wire.Prefix+c.path, c.body)
		if code != c.code || !strings.Contains(text, c.word) || !strings.Contains(text, `"kind":"`) {
			t.Errorf("%s %s %.40s: got %d %s; want %d with %q", c.method, c.path, c.body, code, text, c.code, c.word)
		}
	}
}

// rawAdmin sends a request to the admin socket's handler, and returns the status and body.
func (fx *fixture) rawAdmin(method, path, body string) (int, string) {
	fx.t.Helper()
	return serveRequest(fx.server.admin, method, path, body)
}

func TestADomainIsAddedAsItsOwnerWritesIt(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.must(fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: "Bäckerei.example", Login: "jansen"}))
	d, err := fx.admin.Domain(fx.ctx(), "bäckerei.example")
	if err != nil || d.Login != "jansen" || d.Name != "xn--bckerei-5wa.example" {
		t.Errorf("%+v %v", d, err)
	}
	contact, route := mail.Address("jörg@bäckerei.example"), "bäckerei.example:26"
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Contact: &contact, Route: &route}))
	a, err := fx.admin.Account(fx.ctx(), "jansen")
	if err != nil || a.Contact != "jörg@xn--bckerei-5wa.example" || a.Route != "xn--bckerei-5wa.example:26" {
		t.Errorf("%+v %v", a, err)
	}
}
