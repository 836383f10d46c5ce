package directory

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestTunnelsAndRoutedNetworks(t *testing.T) {
	const (
		lac = "start a 1 nas=lac line=x tunnel=t;"
		lns = "start a 2 192.0.2.1 nas=lns line=y tunnel=t;"
	)
	for script, want := range map[string]int{
		lac + lns + "wait 1h; interim a 1 nas=lac; interim a 2 nas=lns":                               0,
		lns + lac + "wait 50h; interim a 1 nas=lac; interim a 2 nas=lns":                              0,
		lac + lns + "start a 3 2001:db8::1 nas=lns line=y":                                            0,
		lac + lns + "stop a 1 nas=lac; start a 3 nas=lac line=x tunnel=u":                             0,
		lac + lns + "stop a 2 nas=lns; start a 3 nas=lac line=x tunnel=u; start a 4 nas=lns tunnel=u": 0,
		lac + lns + "start a 3 nas=lac line=z tunnel=t":                                               1,
		lac + lns + "start a 3 nas=lac2 line=z tunnel=u":                                              1,
		lns + "start a 3 192.0.2.2 nas=lns2 tunnel=t":                                                 1,
		lac + "start a 3 192.0.2.2 nas=bng":                                                           1,

		// Each vendor has its own format for the ID, but not for the endpoints.
		"start a 1 nas=lac tunnel=t ends=e; start a 2 192.0.2.1 nas=lns tunnel=u ends=e":                       0,
		"start a 1 nas=lac tunnel=t ends=e; start a 2 192.0.2.1 nas=lns tunnel=t ends=f":                       0,
		"start a 1 nas=lac tunnel=t ends=e; start a 2 192.0.2.1 nas=lns tunnel=u ends=f":                       1,
		"start a 1 nas=lac line=x ends=e; start a 2 192.0.2.1 nas=lns ends=e; start a 3 nas=lac line=z ends=e": 1,
		"start a 1 nas=lac tunnel=t; interim a 1 nas=lac tunnel=t ends=e; start a 2 nas=lns tunnel=u ends=e":   0,
		// The tunnel of a session from before the upgrade is in its next Interim-Update.
		"start a 1 nas=lac; interim a 1 nas=lac tunnel=t; start a 2 nas=lns tunnel=t": 0,

		"start c 1 198.51.100.1 route=203.0.113.56/29":                               0,
		"start c 1; interim c 1 198.51.100.1 route=203.0.113.56/29":                  0,
		"start c 1; start c 2 198.51.100.1 parent=1 route=203.0.113.56/29":           0,
		"start c 1 2001:db8:f::1 route=2001:db8:1::/48":                              0,
		"start c 1 198.51.100.1 route=203.0.113.64/29":                               1,
		"start c 1 198.51.100.1 route=2001:db8:1::/48":                               1,
		"start c 1 203.0.113.58; start c 2 198.51.100.1 nas=b route=203.0.113.56/29": 1,
	} {
		fx := newLineFixture(t)
		fx.addAccount("c", netip.MustParseAddr("203.0.113.58"), netip.MustParseAddr("2001:db8:1::25"))
		p, err := Reader{R: fx.tx}.Presence(fx.play(script).Login, fx.now, fx.lifetime)
		if err != nil || p.DuplicateLogins != want {
			t.Errorf("%s: %d duplicate logins, want %d (%v)", script, p.DuplicateLogins, want, err)
		}
	}
}

func TestEventWithoutUserNameFindsItsSession(t *testing.T) {
	for script, want := range map[string]string{ // the accounts that are online, with their addresses
		"start a 1; start b 2; stop - 1":                       "b[]",
		"stop - 9; start a 1; start b 2; stop - 1":             "b[]",
		"start a 1; start b 1 nas=nas2; stop - 1":              "b[]",
		"start a 1; stop - 1 nas=nas2":                         "a[]",
		"start a 1 2001:db8::1; stop - 1 192.0.2.1":            "",
		"start a 1 192.0.2.1; stop - 1 192.0.2.2":              "a[192.0.2.1]",
		"start a 1 line=x; stop - 1 line=y":                    "a[]",
		"start a 1; start b 1 self; stop - 1":                  "b[]",
		"start a 1; wait 40h; interim - 1; wait 40h; stop b 2": "a[]",

		// The ID has been reused.
		"start a 1; start b 1; stop - 1":                                   "a[]",
		"start a 1; on - 0; start b 1; stop - 1":                           "",
		"start a 1; stop - 1; wait 1m; start b 1; stop - 1":                "",
		"start a 1; stop - 1; wait 1m; start b 1; stop - 1 delay=1m":       "b[]",
		"start a 1 at=10; stop - 1 at=20; start b 1 at=30; stop - 1 at=20": "b[]",
		"start a 1 192.0.2.1; stop - 1; start b 1; stop - 1 192.0.2.1":     "b[]",

		// Only the customer's own line gets a new address.
		"start a 1 line=x; interim - 1 192.0.2.1 line=x": "a[192.0.2.1]",
		"start c 1; interim - 1 203.0.113.58":            "c[203.0.113.58]",
		"start a 1; interim - 1 192.0.2.1":               "a[]",
		"start a 1 192.0.2.1; interim - 1 192.0.2.2":     "a[192.0.2.1]",

		// The Stop was lost, and the ID has passed to another subscriber.
		"start a 1; interim - 1 192.0.2.1 line=y; interim - 1 192.0.2.1 line=y":                  "a[]",
		"start a 1 192.0.2.1 line=x; interim - 1 192.0.2.1 line=y; interim - 1 192.0.2.2 line=y": "a[192.0.2.1]",
		"start a 1 192.0.2.1 line=x; start b 1 192.0.2.1 line=y; stop - 1 192.0.2.1 line=x":      "b[192.0.2.1]",
		"start a 1 192.0.2.1; wait 50h; interim - 1":                                             "",
		"start a 1 192.0.2.1; wait 50h; interim - 1 192.0.2.1":                                   "a[192.0.2.1]",
		"start a 1; stop - 1 203.0.113.58":                                                       "a[]",
	} {
		fx := newLineFixture(t)
		if err := fx.tx.Set(addressKey(netip.MustParseAddr("203.0.113.58")), []byte("c")); err != nil {
			t.Fatal(err)
		}
		fx.play(script)
		var online []string
		var err error
		for p := range (Reader{R: fx.tx}).Presences("", fx.now, fx.lifetime, &err) {
			if addresses, _ := p.CurrentAddresses(); p.Online {
				online = append(online, fmt.Sprint(p.Login, addresses))
			}
		}
		if got := strings.ReplaceAll(strings.Join(online, ""), " ", ""); err != nil || got != want {
			t.Errorf("%s: %q, want %q (%v)", script, got, want, err)
		}
	}
}

func TestSessionIndexIsBuiltInBatchesAndFollowsTheSessions(t *testing.T) {
	fx := newLineFixture(t)
	wantKeys := func(want int) {
		t.Helper()
		if keys, err := kv.Keys(fx.tx, kv.Prefix(sessionIndexPrefix), 10*indexBatch); err != nil || len(keys) != want {
			t.Fatalf("the index has %d keys, want %d (%v)", len(keys), want, err)
		}
	}
	for i := range indexBatch + 1 {
		fx.addAccount(mail.Login(fmt.Sprintf("u%04d", i)))
		fx.play(fmt.Sprintf("start u%04d s%[1]d", i))
	}
	wantKeys(0)
	stopLast := fmt.Sprint("stop - s", indexBatch)
	if res := fx.play(stopLast); !res.IndexIncomplete {
		t.Fatalf("first batch: %+v", res)
	}
	wantKeys(indexBatch)
	fx.play("start a 1") // a login that the batches have passed
	if res := fx.play(stopLast); res.IndexIncomplete || res.Unknown || res.Online {
		t.Fatalf("second batch: %+v", res)
	}
	fx.play("stop - 1; wait 25h; start a 2")
	wantKeys(indexBatch + 2)
	if err := deletePresence(fx.tx, fx.now, "a"); err != nil {
		t.Fatal(err)
	}
	wantKeys(indexBatch + 1)
}

func TestAccessLineDetailsKeepTheirEncoding(t *testing.T) {
	d := EventDetails{Tunnel: "t", Networks: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}, Unnamed: true, TunnelEnds: "e"}
	if got := fmt.Sprintf("%x", kv.Encode(d)); got != "a4046174058145c00002001806f5076165" {
		t.Errorf("the encoding has changed: %s", got)
	}
}
