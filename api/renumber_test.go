package api

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
)

// newRenumberFixture returns jansen with the fixed address 192.0.2.10 in each kind of route.
func newRenumberFixture(t *testing.T) *fixture {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10", "2001:db8::10")
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Route: new("me@192.0.2.10:2525"), RoutePassword: "secret", FallbackRoute: new("[2001:db8::10]:26")}))
	fx.must(fx.admin.SetDomain(fx.ctx(), "jansen.example", wire.DomainPatch{Route: new("192.0.2.10"), FallbackRoute: new("198.51.100.7"),
		SetAddressRoutes: []wire.AddressRoute{{Addresses: []string{"bob"}, Route: "192.0.2.10:27"}}}))
	return fx
}

// wantRoutes checks jansen's routes, of which the stale ones are marked with "!".
func (fx *fixture) wantRoutes(t *testing.T, want string) {
	t.Helper()
	dir := fx.server.deps.Node.Directory()
	a, _ := dir.Account("jansen")
	d, _ := dir.Domain("jansen.example")
	var got []string
	for _, r := range append(d.Routes(), &a.Route, &a.FallbackRoute) {
		if r.IsStale() {
			got = append(got, "!"+r.String())
		} else {
			got = append(got, r.String())
		}
	}
	if text := strings.Join(got, " "); text != want {
		t.Errorf("got  %s\nwant %s", text, want)
	}
}

const renumbered = "192.0.2.20 198.51.100.7 192.0.2.20:27 me@192.0.2.20:2525 [2001:db8::20]:26"

func TestRoutesFollowAFixedAddress(t *testing.T) {
	for name, c := range map[string]struct {
		patch wire.AccountPatch
		want  string
	}{
		"replaced": {wire.AccountPatch{Addresses: &[]string{"2001:db8::20", "192.0.2.20"}}, renumbered},
		"other family": {wire.AccountPatch{RemoveAddresses: []string{"192.0.2.10"}, AddAddresses: []string{"2001:db8::20"}},
			"!192.0.2.10 198.51.100.7 !192.0.2.10:27 !me@192.0.2.10:2525 [2001:db8::10]:26"},
		"repeated route": {wire.AccountPatch{Addresses: &[]string{"192.0.2.20"}, Route: new("192.0.2.10")},
			"192.0.2.20 198.51.100.7 192.0.2.20:27 192.0.2.20 ![2001:db8::10]:26"},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newRenumberFixture(t)
			fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", c.patch))
			fx.wantRoutes(t, c.want)
		})
	}
}

func TestAWarningNamesWhatKeepsAFormerAddress(t *testing.T) {
	fx := newRenumberFixture(t)
	for _, step := range []struct {
		patch wire.AccountPatch
		want  string
	}{
		{wire.AccountPatch{Addresses: &[]string{"192.0.2.20", "2001:db8::20"}}, ""},
		{wire.AccountPatch{FallbackRoute: new("[2001:db8::10]")}, "the fallback route names the former address 2001:db8::10"},
		{wire.AccountPatch{RemoveAddresses: []string{"192.0.2.20"}}, "a route of domain jansen.example still leads to 192.0.2.20"},
	} {
		put, err := fx.admin.SetAccount(fx.ctx(), "jansen", step.patch)
		noError(t, err)
		if !strings.Contains(put.Warning, step.want) || strings.Contains(put.Warning, "192.0.2.10") {
			t.Errorf("%+v: warning %q, want %q", step.patch, put.Warning, step.want)
		}
	}
}

func TestAReplacedAddressStaysTheDefaultRoute(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10", "192.0.2.11")
	patchAccount(wire.AccountPatch{RemoveAddresses: []string{"192.0.2.10"}, AddAddresses: []string{"192.0.2.20"}})(fx)
	if a, _ := fx.server.deps.Node.Directory().Account("jansen"); directory.RouteOf(a, nil).Host != "192.0.2.20" {
		t.Errorf("the addresses are %v", a.Addresses)
	}
}

func TestAStaleRouteDefersUntilItIsSet(t *testing.T) {
	fx := newRenumberFixture(t)
	patchAccount(wire.AccountPatch{RemoveAddresses: []string{"192.0.2.10"}})(fx)
	fx.wantExplained(t, "route", wire.Bad, "192.0.2.10 is the account's former fixed address", "former IP address")
	fx.wantExplained(t, "port25", wire.Skipped, "former fixed address", "")
	fx.must(fx.admin.UpdateAccounts(fx.ctx(), strings.NewReader("login,route\njansen,me@192.0.2.10:2525\n"), "csv", "f", false, nil))
	fx.must(fx.admin.SetDomain(fx.ctx(), "jansen.example", wire.DomainPatch{Route: new("192.0.2.10")}))
	fx.wantRoutes(t, "192.0.2.10 198.51.100.7 !192.0.2.10:27 !me@192.0.2.10:2525 [2001:db8::10]:26")
	patchAccount(wire.AccountPatch{AddAddresses: []string{"192.0.2.10"}})(fx)
	fx.wantRoutes(t, "192.0.2.10 198.51.100.7 192.0.2.10:27 me@192.0.2.10:2525 [2001:db8::10]:26")
}

// The file has the new addresses, but still the old routes.
func TestAnImportDoesNotUndoARenumbering(t *testing.T) {
	const file = "login,addresses,route,domains\njansen,192.0.2.20 2001:db8::20,me@192.0.2.10:2525,jansen.example=192.0.2.10\n"
	fx := newRenumberFixture(t)
	noError(t, fx.admin.PutRelayServer(fx.ctx(), "jansen", "192.0.2.10", ""))
	var changes []wire.Change
	fx.must(fx.admin.UpdateAccounts(fx.ctx(), strings.NewReader(file), "csv", "f", true, func(p wire.Progress) { changes = append(changes, p.Changes...) }))
	for _, want := range []string{"route me@192.0.2.10:2525 me@192.0.2.20:2525", "sending server 192.0.2.10 192.0.2.20", "route of jansen.example 192.0.2.10 192.0.2.20"} {
		if !strings.Contains(fmt.Sprint(changes), want) {
			t.Errorf("the dry run lacks %q: %v", want, changes)
		}
	}
	for range 2 {
		fx.must(fx.admin.UpdateAccounts(fx.ctx(), strings.NewReader(file), "csv", "f", false, nil))
		fx.wantRoutes(t, renumbered)
	}
	if a, _ := fx.server.deps.Node.Directory().Account("jansen"); a.Route.Password != "secret" {
		t.Error("the route has lost its password")
	}
}

func TestExplainAnOccupiedAddress(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.addAccount("bakker")
	fx.sendLogins(wire.LoginEvent{Login: "bakker", Session: "1", Address: "192.0.2.10"})
	fx.wantExplained(t, "address", wire.Bad, "account bakker is online at the fixed address 192.0.2.10", "Another customer")
	noError(t, fx.setTokens("his admin "+digest("his")+" jansen"))
	for _, path := range []string{"/accounts/jansen/explain", "/relay/explain?of=jansen"} {
		_, body := fx.rawRequest(fx.tcp.URL, "GET", wire.Prefix+path, "", "Authorization", "Bearer his")
		if !strings.Contains(body, "another customer is online at the fixed address") || strings.Contains(body, "bakker") {
			t.Errorf("%s: %s", path, body)
		}
	}
}
