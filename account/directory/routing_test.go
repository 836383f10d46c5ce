package directory

import (
	"bytes"
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

func TestTheMostSpecificDomainReceivesASubdomainsMail(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("jansen")
	fx.mustPutAccount("devries")
	for _, d := range []Domain{
		{Name: "example", Login: "jansen", Subdomains: true},
		{Name: "a.example", Login: "jansen", Subdomains: true},
		{Name: "own.a.example", Login: "jansen"},
		{Name: "other.a.example", Login: "devries"},
		{Name: "wide.a.example", Login: "devries", Subdomains: true},
		{Name: "plain.test", Login: "jansen"},
	} {
		if err := fx.putDomains(PutDomain{Domain: d})[0].Err(); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[mail.Domain]mail.Domain{
		"a.example": "a.example", "x.y.a.example": "a.example", "xa.example": "example",
		"own.a.example": "own.a.example", "x.own.a.example": "a.example",
		"other.a.example": "other.a.example", "x.other.a.example": "", "x.wide.a.example": "wide.a.example",
		"x.plain.test": "", "provider.example": "", "mx.provider.example": "", "[192.0.2.1]": "",
	} {
		var got mail.Domain
		dest, err := fx.reader().Lookup(mail.Address("info@" + name))
		if dest.Domain != nil {
			got = dest.Domain.Name
		}
		if got != want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestFallbackOf(t *testing.T) {
	route := func(s string) nexthop.Route { r, _ := nexthop.Parse(s); return r }
	for _, c := range []struct{ account, accountFallback, domain, domainFallback, want string }{
		{"a", "b", "", "", "b:25"},
		{"a", "b", "", "d", "d:25"},
		{"a", "b", "c", "", ""},
		{"a", "a:25", "", "", ""},
		{"", "b", "", "", ""},
		{"a/verify", "b/none", "", "", "b:25/verify"},
		{"a", "", "c/require", "d", "d:25/require"},
		{"a/require", "b/verify", "", "", "b:25/verify"},
		{"a/none", "b", "", "", "b:25"},
	} {
		got := FallbackOf(&Account{Route: route(c.account), FallbackRoute: route(c.accountFallback)}, &Domain{Route: route(c.domain), FallbackRoute: route(c.domainFallback)})
		if got.String() != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

var relayNetworkCases = map[string]string{
	"192.0.2.0/24": "192.0.2.0/24", " 192.0.2.7 ": "192.0.2.7/32", "10.0.0.0/8": "10.0.0.0/8", "[::1]/128": "::1/128",
	"[::ffff:127.0.0.0]/104": "127.0.0.0/8", "[FE80::]/64": "fe80::/64", "2001:db8::/32": "2001:db8::/32",
	"0.0.0.0/0": "open relay", "::/0": "open relay", "128.0.0.0/1": "open relay", "10.0.0.0/7": "open relay", "2000::/3": "open relay",
	"::ffff:0.0.0.0/96": "open relay", "::/64": "cannot contain", "0.0.0.0": "cannot contain", "192.0.2.1/24": "host bits",
	"mail.example": "not an IP address", "fe80::1%eth0": "not an IP address", "": "not an IP address",
}

func TestParseRelayNetwork(t *testing.T) {
	for in, want := range relayNetworkCases {
		if n, err := ParseRelayNetwork(in); err == nil && n.String() != want || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(want, "/")) {
			t.Errorf("%q: got %v, %v; want %s", in, n, err, want)
		}
	}
}

func FuzzParseRelayNetwork(f *testing.F) {
	for in := range relayNetworkCases {
		f.Add(in)
	}
	f.Fuzz(func(t *testing.T, in string) {
		n, err := ParseRelayNetwork(in)
		if err != nil {
			return
		}
		if again, err := ParseRelayNetwork(n.String()); again != n || err != nil || n.Bits() < 7 || parseRelayNetworkKey(relayNetworkKey(n)) != n {
			t.Errorf("%q: %v, then %v, %v", in, n, again, err)
		}
	})
}

func TestRelayNetworksBelongToOneAccount(t *testing.T) {
	fx := newFixture(t)
	put := func(login mail.Login, list ...string) error {
		networks, err := ParseRelayNetworks(list)
		if err != nil {
			t.Fatal(err)
		}
		return fx.putAccounts(PutAccount{Account: Account{Login: login, RelayNetworks: networks}, IfVersion: AnyVersion})[0].Err()
	}
	wantOwners := func(want map[string]mail.Login) {
		t.Helper()
		for addr, owner := range want {
			if got, _, err := fx.reader().RelayNetworkOf(netip.MustParseAddr(addr)); got != owner || err != nil {
				t.Errorf("%s: got %q, %v; want %q", addr, got, err, owner)
			}
		}
	}
	if put("a", "10.1.2.0/24", "10.1.0.0/16", "2001:db8::/48", "192.0.2.7") != nil || put("b", "10.2.0.0/16") != nil {
		t.Fatal("separate networks were refused")
	}
	wantOwners(map[string]mail.Login{"10.1.0.0": "a", "10.1.255.255": "a", "::ffff:10.1.3.1": "a", "10.2.0.0": "b", "10.3.0.0": "", "10.0.255.255": "",
		"192.0.2.7": "a", "192.0.2.8": "", "2001:db8::1": "a", "2001:db9::1": "", "::1": ""})
	for _, overlapping := range []string{"10.2.3.0/24", "10.2.0.0/16", "10.0.0.0/8", "10.2.0.0/15"} {
		wantKind(t, put("a", overlapping), mail.Exists, "overlaps 10.2.0.0/16 of account b")
	}
	if put("a") != nil || fx.removeAccount("b") != nil {
		t.Fatal("the networks cannot be removed")
	}
	wantOwners(map[string]mail.Login{"10.1.0.1": "", "10.2.0.1": ""})
}

func TestImportChangesRoutingOnlyIfTheFileNamesIt(t *testing.T) {
	read := func(text string, format Format) Record {
		t.Helper()
		for rec, err := range ReadRecords(strings.NewReader(text), "file", format, ExtraColumns{}) {
			if err != nil {
				t.Fatal(err)
			}
			return rec
		}
		t.Fatal("no record")
		return Record{}
	}
	export := func(rec Record, format Format) string {
		var b bytes.Buffer
		w, _ := NewRecordWriter(&b, format, nil)
		if w.Write(rec) != nil || w.Flush() != nil {
			t.Fatal("export failed")
		}
		return b.String()
	}
	stored := read("login,Fallback Route,relay_networks,domains\njansen,b.example,10.0.0.0/8 ::1,A.example+subdomains=c.example|d.example:26/require\n", FormatCSV)
	describe := func(a Account, d Domain) string {
		return fmt.Sprint(a.FallbackRoute, a.RelayNetworks, d.Subdomains, d.FallbackRoute)
	}
	merged := func(rec Record) string {
		return describe(rec.Merge(&stored.Account), rec.MergeDomain(0, &stored.Domains[0].Domain))
	}
	const all, none = "b.example [10.0.0.0/8 ::1/128] true d.example:26/require", " [] false "
	for _, format := range []Format{FormatCSV, FormatJSONLines} {
		if rec := read(export(stored, format), format); !reflect.DeepEqual(rec.Account, stored.Account) || describe(rec.Account, rec.Domains[0].Domain) != all {
			t.Errorf("%s: an export is read as %+v", format, rec)
		}
	}
	older := read(strings.Join(basicColumns, ",")+"\njansen,,,,,,,,,,,a.example\n", FormatCSV)
	if got := merged(older); got != all || !older.IsComplete() {
		t.Errorf("the export of an older build leaves %q", got)
	}
	if got := merged(read(export(older, FormatCSV), FormatCSV)); got != none {
		t.Errorf("an export without the settings leaves %q", got)
	}
	cleared := `{"login":"jansen","fallback_route":"","relay_networks":[],"domains":[{"domain":"a.example","subdomains":false,"fallback_route":""}]}`
	if got := merged(read(cleared, FormatJSONLines)); got != none {
		t.Errorf("empty JSON values leave %q", got)
	}
}
