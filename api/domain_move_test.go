package api

import (
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func TestMovingADomainWithMailboxesNeedsForce(t *testing.T) {
	fx := newFixture(t)
	ctx, name, buyer := fx.ctx(), mail.Domain("jansen.example"), mail.Login("buyer")
	fx.addAccount("jansen")
	fx.addAccount("buyer")
	fx.addUserMailbox(fx.admin, wire.AddUserMailbox{Address: annaAddress})
	for how, move := range map[string]func(*client.Client){
		"patch": func(c *client.Client) { c.SetDomain(ctx, name, wire.DomainPatch{Login: &buyer, Force: c != fx.admin}) },
		"put":   func(c *client.Client) { c.PutDomain(ctx, wire.Domain{Name: name, Login: buyer}) },
		"domain import": func(c *client.Client) {
			c.UpdateDomains(ctx, strings.NewReader("domain,account\njansen.example,buyer\n"), "csv", "f", false, nil)
		},
		"account import": func(c *client.Client) {
			c.UpdateAccounts(ctx, strings.NewReader("login,domains\nbuyer,jansen.example\n"), "csv", "f", false, nil)
		},
	} {
		for i, c := range []*client.Client{fx.admin, fx.admin.ForceDomainMoves()} {
			move(c)
			if d, err := fx.admin.Domain(ctx, name); err != nil || (d.Login == buyer) != (i == 1) {
				t.Errorf("%s, forced %v: account %s (%v)", how, i == 1, d.Login, err)
			}
		}
		fx.must(fx.admin.ForceDomainMoves().PutDomain(ctx, wire.Domain{Name: name, Login: "jansen"}))
	}
}

func TestAMovedDomainLosesTheFormerOwnersRoute(t *testing.T) {
	const name, former, other = "moved.example", "old.example:25", "new.example:25"
	fx := newFixture(t)
	ctx, buyer := fx.ctx(), mail.Login("buyer")
	for _, login := range []mail.Login{"seller", buyer} {
		fx.must(fx.admin.AddAccount(ctx, wire.Account{Login: login}))
	}
	patch := func(route *string) func() {
		return func() { fx.must(fx.admin.SetDomain(ctx, name, wire.DomainPatch{Login: &buyer, Route: route})) }
	}
	put := func(route string) func() {
		return func() { fx.must(fx.admin.PutDomain(ctx, wire.Domain{Name: name, Login: buyer, Route: route})) }
	}
	importDomains := func(csv string) func() {
		return func() { fx.must(fx.admin.UpdateDomains(ctx, strings.NewReader(csv), "csv", "f", false, nil)) }
	}
	importAccounts := func() {
		fx.must(fx.admin.ImportAccounts(ctx, strings.NewReader("login,domains\nbuyer,"+name+"\n"), "csv", "f", false, nil))
	}
	for _, c := range []struct {
		how  string
		move func()
		want string
	}{
		{"patch", patch(nil), ""},
		{"patch with a new route", patch(new(other)), other},
		{"patch with the same route", patch(new(former)), former},
		{"put with the same route", put(former), ""},
		{"put with a new route", put(other), other},
		{"domain import", importDomains("domain,account\n" + name + ",buyer\n"), ""},
		{"edited domain export", importDomains("domain,account,route\n" + name + ",buyer," + former + "\n"), ""},
		{"domain import with a new route", importDomains("domain,account,route\n" + name + ",buyer," + other + "\n"), other},
		{"account import", importAccounts, ""},
	} {
		for range 2 { // a move may drop the route
			fx.must(fx.admin.PutDomain(ctx, wire.Domain{Name: name, Login: "seller", Route: former}))
		}
		c.move()
		if d, err := fx.admin.Domain(ctx, name); err != nil || d.Login != buyer || d.Route != c.want {
			t.Errorf("%s: account %s, route %q, want route %q (%v)", c.how, d.Login, d.Route, c.want, err)
		}
	}
}
