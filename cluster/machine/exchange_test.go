package machine

import (
	"fmt"
	"maps"
	"net/netip"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// lineAccount returns an account whose address, alias and RADIUS name have the number n.
func lineAccount(login mail.Login, n byte) directory.PutAccount {
	a := directory.Account{Login: login, Addresses: []netip.Addr{netip.AddrFrom4([4]byte{198, 51, 100, n})},
		Aliases: []string{fmt.Sprint("alias", n)}, RADIUSNames: []string{fmt.Sprint("line", n)}}
	a.Route = nexthop.Route{Host: a.Addresses[0].String(), Port: 2525}
	return directory.PutAccount{Account: a, IfVersion: directory.AnyVersion}
}

func newExchangeFixture(t *testing.T) *domainFixture {
	f := &domainFixture{fixture: newFixture(t), protocol: directory.SyncVersion}
	f.run(directory.PutAccounts{Items: []directory.PutAccount{lineAccount("x", 1), lineAccount("y", 2), lineAccount("z", 3)}},
		relay.PutServer{Login: "x", Name: "198.51.100.1", Note: "of x", MaxServers: 1},
		relay.PutServer{Login: "y", Name: "198.51.100.2", Note: "of y", MaxServers: 1},
		relay.SetStatus{Client: relay.Client{Login: "x", Server: "198.51.100.1"}, Status: relay.Unsafe})
	return f
}

func TestAccountsExchangeNamesWithTheirServers(t *testing.T) {
	f := newExchangeFixture(t)
	f.run(directory.PutAccounts{Exchange: true, Items: []directory.PutAccount{lineAccount("x", 2), lineAccount("y", 1)}})
	want := map[string]string{
		"a/198.51.100.1": "y", "a/198.51.100.2": "x", "a/198.51.100.3": "z",
		"ar/line1": "y", "ar/line2": "x", "ar/line3": "z",
		"l/alias1": "y", "l/alias2": "x", "l/alias3": "z",
	}
	if got := f.records("a/198.", "ar/", "l/alias"); !maps.Equal(got, want) {
		t.Errorf("the indexes are %v", got)
	}
	servers := relay.Reader{R: f.db}
	for address, want := range map[string]string{"198.51.100.1": "y, of y, safe", "198.51.100.2": "x, of x, unsafe"} {
		client, _, _ := servers.ByAddress(netip.MustParseAddr(address))
		server, _ := servers.Server(client)
		if server == nil {
			t.Fatalf("%s is no server", address)
		}
		status := relay.Safe
		if reputation, _ := servers.Reputation(client); reputation != nil {
			status = reputation.Status
		}
		if got := fmt.Sprintf("%s, %s, %s", client.Login, server.Note, status); got != want {
			t.Errorf("the server at %s is %q, want %q", address, got, want)
		}
	}
}

func TestAnExchangeFailsAsAWhole(t *testing.T) {
	for name, last := range map[string]directory.PutAccount{
		"another account's address": lineAccount("y", 3),
		"a repeated account":        lineAccount("x", 1),
		"a new account":             lineAccount("w", 1),
	} {
		f := newExchangeFixture(t)
		before := f.records("A", "a", "l/", "R")
		c := cmd(directory.PutAccounts{Exchange: true, Items: []directory.PutAccount{lineAccount("x", 4), last}})
		replies, _ := f.apply(f.next, c.appendTo(Header{At: f.at, Protocol: f.protocol}.AppendTo(nil)))
		if replies[0][0].Err == nil || !maps.Equal(before, f.records("A", "a", "l/", "R")) {
			t.Errorf("%s: the exchange has changed the state, or has not failed: %v", name, replies[0][0].Err)
		}
	}
}

func TestASyncIsRefusedUntilTheUpgradeIsFinalized(t *testing.T) {
	for _, c := range []directory.PutAccounts{
		{Items: []directory.PutAccount{{Sync: directory.SyncListed}}},
		{Items: []directory.PutAccount{{}}, Exchange: true},
	} {
		if err := CheckProposal(c, PreviousProtocol); mail.CodeOf(err) != mail.CodeUpgradeIncomplete {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
