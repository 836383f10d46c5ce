package registration

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

const (
	maxServers = 3
	rented     = "198.51.100.7" // an address that belongs to no account
)

var ip = netip.MustParseAddr

// fixture is a state with the accounts jansen and zebra, each with a fixed address and a relay network.
type fixture struct {
	t   *testing.T
	tx  kv.Tx
	now mail.Time
}

func newFixture(t *testing.T) *fixture {
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	tx := store.Begin()
	t.Cleanup(func() { tx.Discard(); store.Close() })
	f := &fixture{t, tx, mail.Time(0).Add(500_000 * time.Hour)}
	for i, login := range []mail.Login{"jansen", "zebra"} {
		a := directory.Account{Login: login, Addresses: []netip.Addr{ip(fmt.Sprint("192.0.2.", 10+i))}, RelayNetworks: []netip.Prefix{netip.MustParsePrefix(fmt.Sprintf("10.%d.0.0/16", i))}}
		results, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: a}}, By: "op"}.Apply(tx, f.now)
		f.want(err, 0)
		f.want(results[0].Err(), 0)
	}
	return f
}

// want fails the test unless err has the given kind, or is nil if kind is 0.
func (f *fixture) want(err error, kind mail.Kind) {
	f.t.Helper()
	if mail.KindOf(err) != kind || (err == nil) != (kind == 0) {
		f.t.Fatalf("got error %v, want kind %v", err, kind)
	}
}

// apply runs a command and, like the state machine, discards its changes if it fails.
func (f *fixture) apply(command func(kv.Tx, mail.Time) error) error {
	overlay := kv.NewOverlay(f.tx)
	if err := command(overlay, f.now); err != nil {
		return err
	}
	return overlay.Apply()
}

func (f *fixture) add(login mail.Login, name, code string) error {
	return f.apply(func(tx kv.Tx, now mail.Time) error {
		_, err := Add{Login: login, Name: name, Code: code, MaxServers: maxServers, By: "customer", Reserved: name == "203.0.113.25"}.Apply(tx, now)
		return err
	})
}

func (f *fixture) verify(login mail.Login, address, code string) error {
	return f.apply(Verify{Login: login, Address: ip(address), Code: code, MaxServers: maxServers}.Apply)
}

func (f *fixture) decide(address string, approve bool, reason string) error {
	return f.apply(Decide{Login: "jansen", Address: ip(address), Approve: approve, Reason: reason, MaxServers: maxServers, By: "op"}.Apply)
}

func (f *fixture) withdraw(address string) error {
	return f.apply(Withdraw{Login: "jansen", Address: ip(address), By: "customer"}.Apply)
}

func (f *fixture) remove(name string) error {
	c := Remove{relay.RemoveServer{Login: "jansen", Name: name}}
	if err := c.Check(f.tx, f.now); err != nil {
		return err
	}
	_, err := c.Server.Apply(f.tx)
	return err
}

// wantOwner fails the test unless the address relays for login, or for nobody if login is empty.
func (f *fixture) wantOwner(address string, login mail.Login) {
	f.t.Helper()
	if c, _, err := (relay.Reader{R: f.tx}).ClientAt(ip(address)); c.Login != login || err != nil {
		f.t.Fatalf("%s relays for %q (%v), want %q", address, c.Login, err, login)
	}
}

func (f *fixture) wantPending(n int) {
	f.t.Helper()
	var err error
	if got := slices.Collect(Reader{f.tx}.Pending(f.now, &err)); len(got) != n || err != nil {
		f.t.Fatalf("pending: %v, %v; want %d", got, err, n)
	}
}

func TestOwnAddressesAndSendingAccountsNeedNoRequest(t *testing.T) {
	f := newFixture(t)
	for _, name := range []string{"::ffff:192.0.2.10", "10.0.3.4", "Office", "192.0.2.10"} {
		f.want(f.add("jansen", name, "code"), 0)
	}
	f.wantOwner("192.0.2.10", "jansen")
	f.wantPending(0)
	f.want(f.add("jansen", "office", ""), mail.Exists)
	f.want(f.add("zebra", "office", ""), 0)
	f.want(f.add("jansen", "fourth", ""), mail.Limit)
	f.want(f.add("jansen", rented, "code"), mail.Limit)
}

func TestAddressesOfOthersAreRefusedWithoutNamingThem(t *testing.T) {
	f := newFixture(t)
	f.want(f.add("zebra", rented, "code"), 0)
	f.want(f.verify("zebra", rented, "code"), 0)
	for _, address := range []string{"192.0.2.11", "::ffff:192.0.2.11", "10.1.2.3", rented, "203.0.113.25", "127.0.0.1", "::1", "fe80::1", "255.255.255.255"} {
		err := f.add("jansen", address, "code")
		if f.want(err, mail.Exists); strings.Contains(err.Error(), "zebra") {
			t.Errorf("%s: %v", address, err)
		}
	}
	f.wantPending(0)
}

func TestCodeWorksOnceFromItsAddressUntilItExpires(t *testing.T) {
	f := newFixture(t)
	f.want(f.add("jansen", rented, "first"), 0)
	f.wantOwner(rented, "")
	f.want(f.verify("jansen", "198.51.100.8", "first"), mail.NotFound)
	f.want(f.verify("zebra", rented, "first"), mail.NotFound)
	f.want(f.verify("jansen", rented, "wrong"), mail.NotFound)
	f.now = f.now.Add(CodeTTL)
	f.want(f.verify("jansen", rented, "first"), mail.NotFound)
	f.want(f.add("jansen", rented, "second"), 0)
	f.wantPending(1)
	f.want(f.verify("jansen", rented, "first"), mail.NotFound)
	f.want(f.verify("jansen", rented, "SECOND"), 0)
	f.wantOwner(rented, "jansen")
	f.want(f.remove(rented), 0)
	f.want(f.verify("jansen", rented, "second"), mail.NotFound)
	f.want(f.add("jansen", rented, ""), 0)
	f.want(f.verify("jansen", rented, ""), mail.NotFound)
}

func TestCodeDoesNotMakeAnAddressExclusive(t *testing.T) {
	wantExclusive := func(f *fixture, login mail.Login) {
		f.t.Helper()
		if c, _, err := (relay.Reader{R: f.tx}).ExclusiveClientAt(ip(rented)); c.Login != login || err != nil {
			f.t.Fatalf("the address is exclusive to %q (%v), want %q", c.Login, err, login)
		}
	}
	verified := func() *fixture {
		f := newFixture(t)
		f.want(f.add("jansen", rented, "code"), 0)
		f.want(f.verify("jansen", rented, "code"), 0)
		f.want(f.add("jansen", rented, "again"), 0)
		wantExclusive(f, "")
		return f
	}

	f := verified()
	_, err := port25.AddComplaint{Login: "jansen", Address: ip(rented), Text: "spam"}.Apply(f.tx, f.now)
	f.want(err, 0)
	wantBlocked := func(login mail.Login, want bool) {
		t.Helper()
		if c, err := (port25.Reader{R: f.tx}).OutboundBlock(login, ip(rented)); (c != nil) != want || err != nil {
			t.Fatalf("%s is blocked by %+v, %v; want %t", login, c, err, want)
		}
	}
	wantBlocked("jansen", true)
	wantBlocked("zebra", false)
	_, _, err = relay.PutServer{Login: "jansen", Name: rented, By: "op"}.Apply(f.tx, f.now) // an operator confirms it
	f.want(err, 0)
	wantExclusive(f, "jansen")
	wantBlocked("zebra", true)

	for _, tt := range []struct {
		assigned  directory.Account
		relaysFor mail.Login
	}{
		{directory.Account{Login: "jansen", Addresses: []netip.Addr{ip(rented)}}, "jansen"},
		{directory.Account{Login: "zebra", Addresses: []netip.Addr{ip(rented)}}, ""},
		{directory.Account{Login: "zebra", RelayNetworks: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}}, "zebra"},
	} {
		f := verified()
		results, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: tt.assigned, IfVersion: directory.AnyVersion}}, By: "op"}.Apply(f.tx, f.now)
		f.want(err, 0)
		f.want(results[0].Err(), 0)
		f.wantOwner(rented, tt.relaysFor)
		wantExclusive(f, tt.relaysFor)
	}
}

func TestRequestReservesNothing(t *testing.T) {
	f := newFixture(t)
	f.want(f.add("jansen", rented, "squatter"), 0)
	f.want(f.add("zebra", rented, "owner"), 0)
	f.want(f.verify("zebra", rented, "owner"), 0)
	f.want(f.verify("jansen", rented, "squatter"), mail.Exists)
	f.want(f.decide(rented, true, ""), mail.Exists)
	f.wantOwner(rented, "zebra")
}

func TestCustomerCannotOverruleRefusal(t *testing.T) {
	f := newFixture(t)
	f.want(f.add("jansen", rented, "code"), 0)
	f.want(f.decide(rented, false, " "), mail.Invalid)
	f.want(f.decide(rented, false, "shared hosting"), 0)
	f.wantPending(0)
	f.want(f.verify("jansen", rented, "code"), mail.NotFound)
	f.want(f.withdraw(rented), mail.Conflict)
	f.want(f.add("jansen", rented, "code"), mail.Conflict)
	f.now = f.now.Add(RefusalTTL)
	f.want(f.add("jansen", rented, "code"), 0)
	f.want(f.decide(rented, false, "still shared"), 0)
	f.want(f.decide(rented, true, ""), 0)
	f.wantOwner(rented, "jansen")
}

func TestLimits(t *testing.T) {
	f := newFixture(t)
	address := func(i int) string { return fmt.Sprint("198.51.100.", i) }
	for i := range MaxPending {
		f.want(f.add("jansen", address(i), "code"), 0)
	}
	f.want(f.add("jansen", rented, "code"), mail.Limit)
	for i := range maxServers {
		f.want(f.verify("jansen", address(i), "code"), 0)
	}
	f.want(f.verify("jansen", address(maxServers), "code"), mail.Limit)
	f.want(f.decide(address(maxServers), true, ""), mail.Limit)
	f.want(f.remove(address(0)), 0)
	for range maxServers + extraDailyChanges - MaxPending {
		f.want(f.add("jansen", "office", ""), 0)
		f.want(f.remove("office"), 0)
	}
	f.want(f.add("jansen", "office", ""), mail.Limit)
	for i := range 2 * maxRefused {
		f.now = f.now.Add(12 * time.Hour)
		if f.add("jansen", address(100+i), "") == nil {
			f.want(f.decide(address(100+i), false, "no"), 0)
		}
	}
	if all, _ := (Reader{f.tx}).Requests("jansen", f.now); len(all) != maxRefused+MaxPending-maxServers {
		t.Errorf("%d requests are stored", len(all))
	}
}

func TestRestrictedAccountCannotReplaceItsServers(t *testing.T) {
	setStatus := func(f *fixture, status relay.Status) error {
		_, err := relay.SetStatus{Client: relay.Client{Login: "jansen", Server: "office"}, Status: status}.Apply(f.tx, f.now)
		return err
	}
	for name, restrict := range map[string]func(*fixture) error{
		"suspect": func(f *fixture) error { return setStatus(f, relay.Suspect) },
		"unsafe":  func(f *fixture) error { return setStatus(f, relay.Unsafe) },
		"case": func(f *fixture) error {
			_, err := port25.AddComplaint{Login: "jansen", Address: ip("192.0.2.10"), Text: "spam", By: "op"}.Apply(f.tx, f.now)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			for _, server := range []string{"office", "192.0.2.10", rented} {
				f.want(f.add("jansen", server, "code"), 0)
			}
			f.want(restrict(f), 0)
			f.want(f.remove("office"), 0)
			f.want(f.add("jansen", "office2", ""), mail.Conflict)
			f.want(f.verify("jansen", rented, "code"), mail.Conflict)
			f.want(f.remove("::ffff:192.0.2.10"), map[string]mail.Kind{"case": mail.Conflict}[name])
			f.want(f.add("zebra", "office", ""), 0)
			f.want(f.decide(rented, true, ""), 0)
			f.now = f.now.Add(relay.SuspectTTL)
			f.want(f.add("jansen", "office2", ""), map[string]mail.Kind{"unsafe": mail.Conflict, "case": mail.Conflict}[name])
		})
	}
}

func TestBlockedServerCannotFallBackToItsRelayNetwork(t *testing.T) {
	f := newFixture(t)
	servers := map[string]mail.Kind{"10.0.3.4": mail.Conflict, "192.0.2.10": 0}
	for server := range servers {
		f.want(f.add("jansen", server, ""), 0)
	}
	for server, kind := range servers {
		_, err := relay.SetStatus{Client: relay.Client{Login: "jansen", Server: server}, Status: relay.Unsafe}.Apply(f.tx, f.now)
		f.want(err, 0)
		f.want(f.remove(server), kind)
	}
}

func TestDeletionLeavesNoRecords(t *testing.T) {
	f := newFixture(t)
	for _, address := range []string{rented, "2001:db8::1", "2001:db8::2"} {
		f.want(f.add("jansen", address, "code"), 0)
	}
	f.want(f.withdraw(rented), 0)
	f.want(f.withdraw(rented), mail.NotFound)
	f.want(DeleteRequest(f.tx, f.now, "jansen", ip("2001:db8::1")), 0)
	f.wantPending(1)
	f.want(DeleteAccount(f.tx, "jansen"), 0)
	var err error
	for _, prefix := range []string{recordPrefix, pendingPrefix} {
		for key := range f.tx.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
			t.Errorf("%q is left", key)
		}
	}
	f.want(err, 0)
}

func TestParseAddress(t *testing.T) {
	for text, want := range map[string]string{
		" 192.0.2.1 ": "192.0.2.1", "[192.0.2.1]": "192.0.2.1", "192.0.2.1/32": "192.0.2.1", "::ffff:192.0.2.1": "192.0.2.1", "[IPv6:2001:DB8::1]": "2001:db8::1",
		"192.0.2.0/24": "is a network", "2001:db8::/64": "is a network", "192.0.2.1:25": "includes a port", "mail.example": "not an IP address", "": "not an IP address",
		"0.0.0.0": "cannot be", "fe80::1%eth0": "cannot be",
	} {
		if a, err := ParseAddress(text); err == nil && a.String() != want || err != nil && (mail.KindOf(err) != mail.Invalid || !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: %v, %v; want %s", text, a, err, want)
		}
	}
}

func FuzzParseAddress(f *testing.F) {
	f.Add("[IPv6:2001:db8::1]")
	f.Add("192.0.2.1/32")
	f.Fuzz(func(t *testing.T, text string) {
		if a, err := ParseAddress(text); err == nil {
			if name, err := relay.ParseServerName(a.String()); err != nil || name != a.String() {
				t.Errorf("%q gives %s, whose server name is %q, %v", text, a, name, err)
			}
		}
	})
}
