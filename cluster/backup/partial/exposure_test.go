package partial

import (
	"bytes"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/keyring"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/srs"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// The contact address receives login links, and a route receives the mail.
func TestFormerContactAndRoutesDoNotReturn(t *testing.T) {
	f := newFixture(t)
	before, after, same := nexthop.Route{Host: "old.example.net"}, nexthop.Route{Host: "new.example.net"}, nexthop.Route{Host: "same.example.net"}
	set := func(contact mail.Address, r nexthop.Route) {
		f.putAccount(directory.Account{Login: login, Contact: contact, Route: r, FallbackRoute: same})
		f.putDomain(directory.Domain{Name: "route.example", Login: login, Route: r})
		f.putDomain(directory.Domain{Name: "fallback.example", Login: login, Route: same, FallbackRoute: r})
	}
	set("dismissed@example.net", before)
	b := f.backup()
	set("successor@example.net", after)
	f.removeAccount()

	f.wantNotes(f.restore(b, Request{}, 0, 0), "contact address dismissed@example.net", "route old.example.net of the account", "of domain route.example", "of domain fallback.example")
	if a := f.account(); a.Contact != "" || a.Route == before {
		t.Errorf("account %+v", a)
	}
	domains, err := f.node.Directory().DomainsOf(login)
	if f.must(err); len(domains) != 2 || domains[0].Route != same || domains[0].FallbackRoute == before || domains[1].Route == before {
		t.Errorf("domains %+v", domains)
	}
}

func TestBlockedServersStayBlocked(t *testing.T) {
	f := newFixture(t)
	f.configure()
	set := func(server string, status relay.Status) {
		f.do(relay.SetStatus{Client: relay.Client{Login: login, Server: server}, Status: status, Reason: "password compromised", By: "test"})
	}
	set("printer", relay.Unsafe)
	set("exchange", relay.Unsafe)
	b := f.backup()
	set("exchange", relay.Safe)
	set("", relay.Unsafe)
	f.removeAccount()

	f.wantNotes(f.restore(b, Request{}, 0, 0), "jansen/printer")
	for server, want := range map[string]bool{"": true, "printer": true, "exchange": false} {
		rep, err := relay.Reader{R: f.node.Spool().R}.Reputation(relay.Client{Login: login, Server: server})
		if f.must(err); (rep != nil && rep.Status == relay.Unsafe) != want {
			t.Errorf("server %q has reputation %+v", server, rep)
		}
	}
}

func TestServerRegisteredByCodeIsNotRestored(t *testing.T) {
	f := newFixture(t)
	f.configure()
	a := netip.MustParseAddr("203.0.113.77")
	f.must(f.node.AddServer(t.Context(), machine.AddServer{Add: registration.Add{Login: login, Name: a.String(), Code: "code", MaxServers: 10}}, nil))
	f.must(f.node.VerifyServer(t.Context(), machine.VerifyServer{Verify: registration.Verify{Login: login, Address: a, Code: "code", MaxServers: 10}}, nil))
	b := f.backup()
	f.removeAccount()

	f.wantNotes(f.restore(b, Request{}, 0, 0), "server 203.0.113.77")
	if c, registered, err := f.node.Relay().ClientAt(a); registered || err != nil {
		t.Errorf("the address relays for %s, %v", c, err)
	}
}

func TestAccountDisabledAfterARestoreStaysDisabled(t *testing.T) {
	f := newFixture(t)
	f.configure()
	b := f.backup()
	f.removeAccount()
	f.restore(b, Request{}, 0, 0)
	a := configuredAccount()
	a.RelayNetworks, a.Inactive = nil, "abuse"
	f.putAccount(a)
	f.removeAccount()

	f.restore(b, Request{}, 0, 0)
	if a := f.account(); a.Inactive != "abuse" || len(a.RelayNetworks) > 0 {
		t.Errorf("account %+v", a)
	}
}

// A DSN quotes the message, so it must not go to a later customer who has the sender's address.
func TestRestoredMailDoesNotBounceToAnotherCustomer(t *testing.T) {
	f := newFixture(t)
	f.putAccount(directory.Account{Login: "smit"})
	f.putAccount(directory.Account{Login: "bakker"})
	keys := srs.Keys{bytes.Repeat([]byte("k"), keyring.MinSecretBytes)}
	propose(f, relay.PutSRSKey{Secret: keys[0]})
	rewritten, _ := keys.Forward("smit@isp.example", "isp.example", f.node.Now())
	unchanged, _ := keys.Forward("bakker@isp.example", "isp.example", f.node.Now())
	store := func(q spool.QueueName, from mail.Address) {
		body, c := text(string(from), 500), spool.Copy{Expires: f.node.Now().Add(time.Hour), QuarantineLimit: 1 << 30}
		m := spool.EnqueueFiltered{Copies: []spool.Copy{c}, Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: from},
			Targets: []spool.Target{target(q, "a@jansen.example")}, Size: int64(len(body))}}
		_, err := f.node.StoreMessage(f.Context(), intake.Message{Mail: m}, strings.NewReader(body), nil)
		f.must(err)
	}
	for _, from := range []mail.Address{"smit@isp.example", "bakker@isp.example", "jansen@isp.example", rewritten, unchanged} {
		store(accountQueue, from)
	}
	store(quarantineQueue, "smit@isp.example") // it can bounce after a release
	b := f.backup()
	f.removeAccount()
	f.must(f.node.RemoveAccount(f.Context(), directory.RemoveAccount{Login: "smit", By: "test"}))
	f.putAccount(directory.Account{Login: "smit"})

	f.restore(b, Request{}, 6, 0)
	var silent []mail.Address
	for _, m := range append(f.messages(accountQueue), f.messages(quarantineQueue)...) {
		if m.To[0].Notify == mail.NotifyNever {
			silent = append(silent, m.From)
		}
	}
	if !slices.Equal(silent, []mail.Address{"smit@isp.example", rewritten, "smit@isp.example"}) {
		t.Errorf("no DSN goes to %q, want only the reassigned address", silent)
	}
}
