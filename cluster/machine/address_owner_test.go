package machine

import (
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// claimNames returns the names of an account with one claim, written as a kind and an address or network.
func claimNames(login mail.Login, claim string) directory.Names {
	names := directory.Names{Login: login}
	switch kind, text, _ := strings.Cut(claim, " "); kind {
	case "fixed":
		names.Addresses = []netip.Addr{netip.MustParseAddr(text)}
	case "server":
		names.Servers = []netip.Addr{netip.MustParseAddr(text)}
	default:
		network, _ := directory.ParseRelayNetwork(text)
		names.RelayNetworks = []netip.Prefix{network}
	}
	return names
}

// assign gives an account a claim with an operator's commands.
func (f *fixture) assign(login mail.Login, claim string) (err error) {
	names := claimNames(login, claim)
	err = f.do(putCmd(directory.Account{Login: login, Addresses: names.Addresses, RelayNetworks: names.RelayNetworks})).([]directory.PutResult)[0].Err()
	for _, a := range names.Servers {
		err = (&moveFixture{fixture: f}).try(cmd(relay.PutServer{Login: login, Name: a.String(), MaxServers: 1})).Err
	}
	return err
}

func (f *moveFixture) reserveClaim(login mail.Login, claim string) error {
	return f.try(cmd(move.Reserve{ID: "id", Account: move.Candidate{Names: claimNames(login, claim)}, SecretHash: moveSecret.Hash()})).Err
}

func TestIPAddressHasOneOwner(t *testing.T) {
	for _, c := range []struct {
		held, want      string
		assigned, moved bool // whether an operator's command and a move succeed
	}{
		{"fixed 198.51.100.9", "server 198.51.100.9", false, false},
		{"fixed 198.51.100.9", "server ::ffff:198.51.100.9", false, false},
		{"fixed 198.51.100.9", "network ::ffff:198.51.100.9/128", false, false},
		{"fixed 198.51.100.9", "network 198.51.100.0/24", true, false},
		{"fixed 198.51.100.9", "server 198.51.100.90", true, true},
		{"server 198.51.100.9", "fixed ::ffff:198.51.100.9", false, false},
		{"server 2001:db8::9", "server 2001:db8::9", false, false},
		{"server 2001:db8::9", "network 2001:db8::/64", true, false},
		{"network 2001:db8::9/128", "fixed 2001:db8::9", false, false},
		{"network 198.51.100.0/24", "fixed 198.51.100.9", true, true},
		{"network 198.51.100.0/24", "server 198.51.100.0", true, false},
		{"network 198.51.100.0/24", "network 198.51.100.0/25", false, false},
		{"network 198.51.100.128/25", "network 198.51.100.0/24", false, false},
		{"network 198.51.100.128/25", "network 198.51.100.0/25", true, true},
	} {
		for _, reserved := range []bool{false, true} {
			f := newMoveFixture(t)
			hold := f.assign
			if reserved {
				hold = f.reserveClaim
			}
			if err := hold("holder", c.held); err != nil {
				t.Fatal(err)
			}
			conflicts, err := f.Conflicts("", &move.Candidate{Names: claimNames("mover", c.want)}, ProtocolVersion)
			if err != nil || (len(conflicts) == 0) != c.moved {
				t.Errorf("%s (reserved: %v), move with %s: %q, %v", c.held, reserved, c.want, conflicts, err)
			}
			if err := f.assign("second", c.want); (err == nil) != c.assigned {
				t.Errorf("%s (reserved: %v), command for %s: %v", c.held, reserved, c.want, err)
			}
		}
	}
}

func TestOlderAddressConflictStaysEditable(t *testing.T) {
	f := newFixture(t) // before protocol version 23
	server := cmd(relay.PutServer{Login: "bb", Name: "192.0.2.1", MaxServers: 1})
	f.do(server)
	upgraded := &moveFixture{fixture: f}
	change := accountCmd("a", 5000)
	replies, _ := f.apply(f.next, change.appendTo(Header{At: f.at, Protocol: ProtocolVersion}.AppendTo(nil)))
	f.next++
	if err := replies[0][0].Value.([]directory.PutResult)[0].Err(); err != nil {
		t.Error(err)
	}
	f.do(server)
	f.do(cmd(relay.RemoveServer{Login: "bb", Name: "192.0.2.1"}))
	upgraded.wantError(server, mail.Exists, "of account a")
}

// The same command gives the old address to another account.
func TestAServerFollowsItsFixedAddress(t *testing.T) {
	const old = "198.51.100.9"
	account := func(login mail.Login, address string) directory.PutAccount {
		return directory.PutAccount{Account: directory.Account{Login: login, Addresses: []netip.Addr{netip.MustParseAddr(address)}}, IfVersion: directory.AnyVersion}
	}
	for address, want := range map[string]string{"198.51.100.20": "198.51.100.20 office unsafe", "2001:db8::20": ""} {
		f := newMoveFixture(t)
		f.do(cmd(directory.PutAccounts{Items: []directory.PutAccount{account("jansen", old)}}))
		f.do(cmd(relay.PutServer{Login: "jansen", Name: old, Note: "office", MaxServers: 1}))
		f.do(cmd(relay.SetStatus{Client: relay.Client{Login: "jansen", Server: old}, Status: relay.Unsafe}))
		results := f.do(cmd(directory.PutAccounts{Items: []directory.PutAccount{account("jansen", address), account("bakker", old)}})).([]directory.PutResult)
		err := results[1].Err()
		servers, got := relay.Reader{R: f.R}, ""
		for s := range servers.Servers("jansen", &err) {
			got += s.Name + " " + s.Note
			if rep, _ := servers.Reputation(s.Client()); rep != nil {
				got += " " + rep.Status.String()
			}
		}
		if got != want || err != nil {
			t.Errorf("with %s, the servers are %q (%v)", address, got, err)
		}
	}
}

func TestAnOccupantCannotEndTheirSessionByReportingALogout(t *testing.T) {
	address := netip.MustParseAddr("198.51.100.9")
	f := newMoveFixture(t)
	f.do(cmd(directory.PutAccounts{Items: []directory.PutAccount{
		{Account: directory.Account{Login: "jansen", Addresses: []netip.Addr{address}}}, {Account: directory.Account{Login: "bakker"}}}}))
	start := directory.Event{Kind: directory.EventStart, Login: "bakker", NAS: "nas1", Session: "1", Address: address}
	f.do(cmd(directory.TimedEvent{Event: start, Details: &directory.EventDetails{}}))
	stop := directory.Event{Kind: directory.EventStop, Login: "bakker"}
	f.do(cmd(directory.TimedEvent{Event: stop, Details: &directory.EventDetails{SelfReported: true}}))
	if occupant, err := (directory.Reader{R: f.R}).Occupant("jansen", address, f.at, 0); occupant != "bakker" || err != nil {
		t.Errorf("the occupant is %q (%v)", occupant, err)
	}
}
