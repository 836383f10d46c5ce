package partial

import (
	"context"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

var fixedAddress = netip.MustParseAddr("192.0.2.7")

func configuredAccount() directory.Account {
	return directory.Account{Login: login, Quota: 1 << 20, Aliases: []string{"jan", "piet"}, Contact: "admin@second.example", Addresses: []netip.Addr{fixedAddress},
		Route: nexthop.Route{Host: fixedAddress.String()}, RelayNetworks: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}}
}

func (f *fixture) setPassword(server, hash string) {
	f.Helper()
	f.must(propose(f, credentials.Put{By: "test", Items: []credentials.Item{{Login: login, Server: server, Hash: pwhash.Hash("$6$" + hash)}}})[0].Err())
}

func (f *fixture) forward(from, to mail.Address) {
	f.Helper()
	f.do(relay.PutForward{Login: login, From: from, To: []mail.Address{to}, MaxForwards: 10, Provider: []mail.Domain{"isp.example"}, By: "test"})
}

// configure gives the account one setting of each kind.
func (f *fixture) configure() {
	f.putAccount(configuredAccount())
	f.putDomain(directory.Domain{Name: "jansen.example", Login: login, Route: nexthop.Route{Host: "mail.jansen.example"}})
	f.putDomain(directory.Domain{Name: "second.example", Login: login})
	f.putDomain(directory.Domain{Name: "shop.parent.example", Login: login})
	for _, name := range []string{"exchange", "printer", "203.0.113.9"} {
		f.do(relay.PutServer{Login: login, Name: name, MaxServers: 10, By: "test"})
	}
	for _, server := range []string{"", "exchange", "printer"} {
		f.setPassword(server, "old")
	}
	propose(f, credentials.Put{By: "test", Items: []credentials.Item{{Login: login, ATRNSecret: "0123456789abcdef"}}})
	f.do(users.PutTOTP{Principal: users.AccountPrincipal(login), Secret: "ABCDEFGHIJKLMNOP", OwnerCreated: f.account().Created, By: "test"})
	propose(f, relay.PutDKIM{Login: login, Domain: "jansen.example", RSA: make([]byte, 1200), By: "test"})
	f.forward("jan@isp.example", "home@example.org")
	f.forward("sales@jansen.example", "sales@second.example")
	f.forward("boss@jansen.example", "boss@example.org")
	propose(f, policy.Put{Scope: policy.Scope{Login: login}, Set: policy.Settings{"spam": "reject"}})
	propose(f, policy.Put{Scope: policy.Scope{Login: login, Domain: "jansen.example"}, Set: policy.Settings{policy.KeyRecipients: policy.Listed}})
	propose(f, learned.ChangeRecipients{Domain: "jansen.example", Add: []string{"info"}})
	propose(f, lists.Put{Items: []lists.Item{{Entry: lists.Entry{Account: login, Pattern: "spam.example"}}, {Entry: lists.Entry{Account: login, Domain: "second.example", Pattern: "junk.example"}}}})
	f.do(spool.SetLifetimes{Domain: "jansen.example", Lifetimes: spool.Lifetimes{MaxAge: 72 * time.Hour}})
}

func (f *fixture) account() *directory.Account {
	a, err := f.node.Directory().Account(login)
	f.must(err)
	return a
}

// settings describes each effective setting of the account.
func (f *fixture) settings() (out []string) {
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	r, a := f.node.Spool().R, f.account()
	add("quota %d, contact %s, route %s", a.Quota, a.Contact, a.Route)
	add("aliases %v, addresses %v, networks %v", a.Aliases, a.Addresses, a.RelayNetworks)
	filter, err := policy.Reader{R: r}.Settings(policy.Scope{Login: login})
	add("filter %s", filter)
	for s := range (relay.Reader{R: r}).Servers(login, &err) {
		add("server %s", s.Name)
	}
	for s := range (credentials.Reader{R: r}).List(login, &err) {
		add("password %s %s %v", s.Client, string(s.Hash), s.AccountCreated == a.Created)
	}
	for forward := range (relay.Reader{R: r}).Forwards(login, &err) {
		add("forward %s %v", forward.From, forward.To)
	}
	for d := range (relay.Reader{R: r}).DKIMs(login, &err) {
		add("dkim %s %d", d.Domain, len(d.Keys[0].RSA))
	}
	for e := range (lists.Reader{R: r}).Entries(login, lists.Key{}, &err) {
		add("block %s", e.Pattern)
	}
	f.must(err)
	if s, _ := (credentials.Reader{R: r}).ATRNSecret(login); s != nil && s.AccountCreated == a.Created {
		add("atrn %s", string(s.Secret))
	}
	if totp, _ := (users.Reader{R: r}).TOTP(users.AccountPrincipal(login)); totp != nil && totp.OwnerCreated == a.Created {
		add("totp %s", string(totp.Secret))
	}
	domains, err := f.node.Directory().DomainsOf(login)
	f.must(err)
	for _, d := range domains {
		enforced, _ := policy.Reader{R: r}.ListEnforced(policy.Scope{Login: login, Domain: d.Name})
		recipients, _ := learned.Reader{R: r}.ListedRecipients(login, d.Name)
		lifetimes, _ := f.node.Spool().Lifetimes(accountQueue, d.Name, d.Created)
		add("domain %s %s %v %v %v", d.Name, d.Route, enforced, recipients, lifetimes.Lifetimes)
	}
	return out
}

func (f *fixture) wantSettings(want []string) {
	f.Helper()
	if got := f.settings(); !slices.Equal(got, want) {
		f.Fatalf("settings\n%q, want\n%q", got, want)
	}
}

func TestRemovedAccountIsRecreated(t *testing.T) {
	f := newFixture(t)
	f.configure()
	f.fill("Work", 2, 500)
	settings, work, created, b := f.settings(), f.contents("Work"), f.account().Created, f.backup()
	f.removeAccount()

	predicted := f.restore(b, Request{DryRun: true}, 2, 0)
	if f.account() != nil {
		t.Fatal("the dry run has created the account")
	}
	if r := f.restore(b, Request{}, 2, 0); !r.AccountCreated || r.Domains != 3 || !reflect.DeepEqual(r, predicted) {
		t.Fatalf("result %+v, dry run %+v", r, predicted)
	}
	f.wantSettings(settings)
	f.wantContents("Work", work)
	if f.account().Created <= created {
		t.Error("the sessions and tokens of the removed account are valid again")
	}

	f.do(credentials.Remove{Login: login, By: "test"})
	f.do(directory.RemoveDomain{Name: "second.example", By: "test"})
	settings = f.settings()
	f.wantNotes(f.restore(b, Request{}, 0, 2), "domain second.example")
	f.wantSettings(settings)
}

func TestLDAPSourceReturnsUnlessItWasChanged(t *testing.T) {
	f := newFixture(t)
	kept, changed := sources.Key{Login: login, Domain: "kept.example"}, sources.Key{Login: login, Domain: "changed.example"}
	settings := sources.Settings{Server: sources.Server{URL: "ldaps://dc.example:636", BindDN: "cn=sync"}, Password: "secret", BaseDN: "dc=example", SetBy: directory.RouteByCustomer}
	for _, k := range []sources.Key{kept, changed} {
		f.putDomain(directory.Domain{Name: k.Domain, Login: login})
		propose(f, learned.ChangeRecipients{By: "test", Domain: k.Domain, Add: []string{"fax"}})
		f.do(sources.Configure{Key: k, Settings: settings, By: "test"})
		propose(f, sources.Finish{Key: k, Started: propose(f, sources.Begin{Key: k}), Locals: []string{"anna"}, By: "test"})
	}
	b := f.backup()
	f.do(sources.Remove{Key: changed, By: "test"})
	f.removeAccount()

	f.wantNotes(f.restore(b, Request{}, 0, 0), "the LDAP server and password of changed.example")
	var err error
	r := sources.Reader{R: f.node.Learned().R}
	restored := slices.Collect(r.Sources(login, &err))
	f.must(err)
	synced, err := r.Synced(kept)
	if f.must(err); len(restored) != 2 || restored[1].Key != kept || !reflect.DeepEqual(restored[1].Settings, settings) || !slices.Equal(synced, []string{"anna"}) {
		t.Fatalf("sources %+v, synced %q", restored, synced)
	}
	// Without any source, the restored list would reject every user who was created after the backup.
	if s := restored[0]; s.Settings.Server != (sources.Server{}) || s.Settings.Password != "" || s.Status.Succeeded != 0 {
		t.Errorf("the changed source is %+v", s)
	}
}

func TestWhatOthersOwnIsNotTaken(t *testing.T) {
	f := newFixture(t)
	f.configure()
	b := f.backup()
	f.removeAccount()
	other := directory.Account{Login: "smit", Aliases: []string{"piet"}, Addresses: []netip.Addr{fixedAddress, netip.MustParseAddr("203.0.113.9")},
		RelayNetworks: []netip.Prefix{netip.MustParsePrefix("198.51.100.128/25")}}
	f.putAccount(other)
	f.putDomain(directory.Domain{Name: "second.example", Login: "smit"})
	f.putDomain(directory.Domain{Name: "parent.example", Login: "smit", Subdomains: true})

	f.wantNotes(f.restore(b, Request{}, 0, 0), "alias piet", "192.0.2.7 belongs to account smit", "relay network 198.51.100.0/24", "server 203.0.113.9",
		"domain second.example: it now belongs to account smit", "domain shop.parent.example", "contact address", "forward of sales@jansen.example")
	f.wantSettings([]string{"quota 1048576, contact , route ", "aliases [jan], addresses [], networks []", "filter spam=reject", "server exchange", "server printer",
		"password jansen $6$old true", "password jansen/exchange $6$old true", "password jansen/printer $6$old true",
		"forward boss@jansen.example [boss@example.org]", "forward  [home@example.org]", "dkim jansen.example 1200", "block spam.example",
		"atrn 0123456789abcdef", "totp ABCDEFGHIJKLMNOP", "domain jansen.example mail.jansen.example true [info] {0s 72h0m0s}"})
}

func TestRADIUSNamesReturnUnlessDroppedOrTaken(t *testing.T) {
	f := newFixture(t)
	a := directory.Account{Login: login, RADIUSNames: []string{"kept", "dropped", "taken"}, Route: nexthop.Route{Host: "a.example", User: "me", Password: "secret"}}
	f.putAccount(a)
	b := f.backup()
	a.RADIUSNames = []string{"kept", "taken"}
	f.putAccount(a)
	f.removeAccount()
	f.putAccount(directory.Account{Login: "taken"})

	f.wantNotes(f.restore(b, Request{}, 0, 0), "RADIUS name dropped", "RADIUS name taken")
	if got := f.account(); !slices.Equal(got.RADIUSNames, []string{"kept"}) || got.Route != a.Route {
		t.Errorf("the account is %+v", got)
	}
}

func TestARouteToADroppedAddressDoesNotReturn(t *testing.T) {
	f := newFixture(t)
	a := directory.Account{Login: login, Addresses: []netip.Addr{fixedAddress}, Route: nexthop.Route{Host: fixedAddress.String()}}
	f.putAccount(a)
	b := f.backup()
	a.Addresses = nil
	f.putAccount(a)
	f.removeAccount()
	f.wantNotes(f.restore(b, Request{}, 0, 0), "fixed address 192.0.2.7", "route 192.0.2.7")
}

func TestRevokedCredentialsDoNotReturn(t *testing.T) {
	f := newFixture(t)
	f.configure()
	b := f.backup()
	f.setPassword("", "new")
	f.do(credentials.Remove{Login: login, ATRN: true, By: "test"})
	f.do(relay.RemoveServer{Login: login, Name: "printer", By: "test"})
	f.do(relay.RemoveForward{Login: login, From: "Boss@jansen.example", By: "test"})
	f.forward("piet@isp.example", "new@example.org")
	f.do(relay.ChangeDKIM{Login: login, Domain: "jansen.example", Remove: true, By: "test"})
	a := configuredAccount()
	a.RelayNetworks, a.Inactive = nil, "abuse"
	f.putAccount(a)
	f.removeAccount()

	f.wantNotes(f.restore(b, Request{}, 0, 0), "the password of jansen: it was changed or revoked", "ATRN", "server printer", "DKIM key", "disabled")
	f.wantSettings([]string{"quota 1048576, contact admin@second.example, route 192.0.2.7", "aliases [jan piet], addresses [192.0.2.7], networks []", "filter spam=reject",
		"server 203.0.113.9", "server exchange", "password jansen/exchange $6$old true", "forward sales@jansen.example [sales@second.example]", "block spam.example", "block junk.example",
		"totp ABCDEFGHIJKLMNOP", "domain jansen.example mail.jansen.example true [info] {0s 72h0m0s}", "domain second.example  false [] {0s 0s}", "domain shop.parent.example  false [] {0s 0s}"})
	if f.account().Inactive != "abuse" {
		t.Error("the account is active again")
	}
}

// failingSettings fails the restore of one domain.
type failingSettings struct{ Cluster }

func (c failingSettings) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	if s, ok := req.Command().(machine.RestoreSettings); ok && s.Domain.Domain.Name == "second.example" {
		return nil, mail.Fail(mail.Unavailable, "no leader")
	}
	return c.Cluster.ProposeCommand(ctx, req)
}

func TestInterruptedRecreationContinues(t *testing.T) {
	f := newFixture(t)
	f.configure()
	settings, b := f.settings(), f.backup()
	f.removeAccount()
	_, err := New(failingSettings{f.node}).Restore(t.Context(), b, Request{Login: login})
	f.wantError(err, mail.Unavailable, "no leader")
	if r := f.restore(b, Request{}, 0, 0); r.Domains != 2 {
		t.Errorf("result %+v", r)
	}
	f.wantSettings(settings)
}
