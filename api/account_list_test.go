package api

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// newListFixture has the accounts anna (paid and full), bert (inactive), cor (suspended) and dirk (without a route).
// The partner acme manages anna and cor.
func newListFixture(t *testing.T) *fixture {
	fx := newFixture(t)
	fx.addUser("acme", "partner")
	for i, login := range []string{"anna", "bert", "cor"} {
		address := fmt.Sprint("192.0.2.", i+1)
		fx.addAccount(login, address)
		noError(t, fx.admin.PutRelayServer(fx.ctx(), mail.Login(login), address, ""))
	}
	fx.addAccount("dirk")
	fx.enqueue("account/anna", "x@example.net", "info@anna.example", 7500, time.Minute)
	noError(t, fx.apply(func(txn *spool.Txn) error {
		return quota.SetWarning(txn.Tx, "anna", quota.Warning{Threshold: quota.CriticalPercent})
	}))
	fx.must(fx.admin.SetAccount(fx.ctx(), "anna", wire.AccountPatch{Plan: new("paid"), Quota: new(int64(7500))}))
	fx.must(fx.admin.SetAccount(fx.ctx(), "bert", wire.AccountPatch{Inactive: new("contract ended")}))
	fx.suspendScope("account/cor", "maintenance")
	fx.suspendScope(spool.ScopeAll, "maintenance")
	for _, login := range []mail.Login{"anna", "cor"} {
		noError(t, fx.AssignPartner(fx.ctx(), users.AssignPartner{Login: login, Partner: "acme"}))
	}
	return fx
}

func TestMovedAccountIsNotActive(t *testing.T) {
	fx := newListFixture(t)
	noError(t, fx.apply(func(txn *spool.Txn) error { return directory.SetMoveState(txn.Tx, "dirk", directory.MovedAway) }))
	active := collect(t, fx.admin.SelectAccounts(fx.ctx(), client.AccountSelection{State: "active"}, client.Page{}))
	if len(active) != 1 || active[0].Login != "anna" {
		t.Errorf("the active accounts are %+v", active)
	}
}

func TestAccountListSelects(t *testing.T) {
	fx := newListFixture(t)
	partner, customer := fx.logIn("acme", longPassword), fx.customerClient("cor")
	type selection = client.AccountSelection
	for i, c := range []struct {
		caller *client.Client
		s      selection
		page   client.Page
		want   string
	}{
		{caller: fx.admin, want: "anna bert cor dirk"},
		{caller: fx.admin, s: selection{State: "active"}, want: "anna dirk"},
		{caller: fx.admin, s: selection{State: "inactive"}, want: "bert"},
		{caller: fx.admin, s: selection{State: "suspended"}, want: "cor"},
		{caller: fx.admin, s: selection{Plan: "paid"}, want: "anna"},
		{caller: fx.admin, s: selection{Partner: "acme"}, want: "anna cor"},
		{caller: fx.admin, s: selection{Partner: "acme", Plan: "free"}, want: "cor"},
		{caller: fx.admin, s: selection{Full: true}, want: "anna"},
		{caller: fx.admin, s: selection{NoRoute: true}, want: "dirk"},
		{caller: fx.admin, s: selection{Plan: "free"}, page: client.Page{Limit: 2}, want: "bert cor"},
		{caller: fx.admin, s: selection{State: "active"}, page: client.Page{After: "anna", Limit: 1}, want: "dirk"},
		{caller: partner, s: selection{State: "active"}, want: "anna"},
		{caller: partner, s: selection{NoRoute: true}},
		{caller: partner, s: selection{Partner: "nobody"}},
		{caller: customer, s: selection{Full: true}},
		{caller: customer, s: selection{Partner: "acme"}, want: "cor"},
		{caller: customer, s: selection{Partner: "nobody"}},
	} {
		var logins []string
		for a, err := range c.caller.SelectAccounts(fx.ctx(), c.s, c.page) {
			noError(t, err)
			logins = append(logins, string(a.Login))
		}
		if got := strings.Join(logins, " "); got != c.want {
			t.Errorf("case %d, %+v: got %q, want %q", i, c.s, got, c.want)
		}
	}
	for query, want := range map[string]int{"partner=nobody": 404, "state=closed": 422, "plan=gold": 422} {
		if status, body := fx.rawAdmin("GET", "/api/v1/accounts?"+query, ""); status != want {
			t.Errorf("%s: got %d %s, want %d", query, status, body, want)
		}
	}
}

func TestAllRelayServersAreThoseOfVisibleAccounts(t *testing.T) {
	fx := newListFixture(t)
	for caller, want := range map[*client.Client][]string{
		fx.admin:                       {"anna/192.0.2.1", "bert/192.0.2.2", "cor/192.0.2.3"},
		fx.logIn("acme", longPassword): {"anna/192.0.2.1", "cor/192.0.2.3"},
		fx.customerClient("bert"):      {"bert/192.0.2.2"},
	} {
		var got []string
		for s, err := range caller.AllRelayServers(fx.ctx()) {
			noError(t, err)
			got = append(got, string(s.Account)+"/"+s.Server)
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
