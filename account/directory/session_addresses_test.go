package directory

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestOnlyAFormerAddressOfAnotherAccountIsReassigned(t *testing.T) {
	for script, want := range map[string]bool{
		"start a 1 X; stop a 1; start b 1 X":                                          true,
		"start a 1 X; stop a 1; start b 1 X; stop b 1":                                true,
		"start a 1 X; stop a 1; wait 900h; start a 2 Y; start b 1 X":                  true,
		"start a 1; interim a 1 X; interim a 1 Y; start b 1; interim b 1 X":           true,
		"start a 1 X; wait 1m; start b 1 X; stop a 1 delay=30s":                       true,
		"start a 1 X; start a 2 Y; start b 1 X":                                       true, // a's Stop was lost
		"start a 1 X; start b 1 X; wait 49h; interim b 1":                             true,
		"start a 1 X; stop a 1; start b 1 X; start b 2 Y; start c 1 X":                true, // b's Stop was lost
		"start a 1 X; stop a 1; start b 1 X; start c 1 X; stop b 1":                   true, // b's Stop was late
		"start b 1 X; stop b 1; start a 1 X; stop a 1; start b 2 X":                   true,
		"start a 1 X; stop a 1; start b 1 X; stop b 1; start c 1 X self; start b 2 X": true,
		"start b 1 X":           false,
		"start a 1 X; stop a 1": false,
		"start b 1 X; stop b 1; start a 1 X; stop a 1":                                 false,
		"start a 1 X; stop a 1; start b 1 X; stop b 1; start a 2 X":                    false,
		"start a 1 X; stop a 1; start b 1 X; stop b 1; start a 2 X; stop a 2":          false,
		"start a 1 X; stop a 1; start b 1 X self; interim b 1":                         false,
		"start a 1 X; start b 1 X":                                                     false, // shared, as are the rest
		"start a 1 X; start b 1 X; stop a 1; stop b 1; start c 1 X":                    false,
		"start a 1 X; start b 1 X; wait 1h; stop a 1; stop b 1; start b 2 X":           false,
		"start a 1 X; stop a 1; start b 1 X; start c 1 X":                              false,
		"start a 1 X; stop a 1; start b 1 X; start c 1 X; wait 1h; stop b 1; stop c 1": false,
		"start b 1 X; start a 1 X; stop a 1; start c 1 X; stop c 1":                    false,
	} {
		fx := newLineFixture(t)
		fx.play(strings.NewReplacer("X", foreignAddr.String(), "Y", "192.0.2.2").Replace(script))
		if got, err := (Reader{R: fx.tx}).IsReassigned("a", foreignAddr, fx.now, fx.lifetime); got != want || err != nil {
			t.Errorf("%s: %v (%v)", script, got, err)
		}
		fx.tx.Set(addressKey(foreignAddr), []byte("c"))
		if got, _ := (Reader{R: fx.tx}).IsReassigned("a", foreignAddr, fx.now, fx.lifetime); got {
			t.Errorf("%s: a fixed address is reassigned", script)
		}
	}
}

func TestOccupantOfAFixedAddress(t *testing.T) {
	for script, want := range map[string]mail.Login{
		"start b 1 X":                                                          "b",
		"start b 1 X; start c 1 X":                                             "c",
		"start b 1 X; start c 1 X; stop c 1":                                   "b",
		"start a 1 X; start a 2 Y; start b 1 X":                                "b", // a's Stop was lost
		"start b 1 X; start a 1 X self":                                        "b",
		"start b 1 X; start b 2 Y self":                                        "b",
		"start a 1 X; start b 1 X":                                             "",
		"start a 1 X; wait 1h; start b 1 X; wait 1h; interim b 1":              "b", // a's Stop was lost
		"start a 1 X; wait 1h; start b 1 X; wait 1h; interim a 1; interim b 1": "",
		"start b 1 X; wait 1h; start a 1 X; stop a 1":                          "", // b's Stop was lost
		"start b 1 X; stop b 1":                                                "",
		"start b 1 X; start b 2 Y":                                             "b",
		"start b 1 X; wait 900h":                                               "",
		"start b 1 X; stop b 1; start b 2 X self":                              "",
	} {
		fx := newLineFixture(t)
		fx.play(strings.NewReplacer("X", foreignAddr.String(), "Y", "192.0.2.2").Replace(script))
		occupant := func(login mail.Login) mail.Login {
			got, err := Reader{R: fx.tx}.Occupant(login, foreignAddr, fx.now, fx.lifetime)
			if err != nil {
				t.Fatal(err)
			}
			return got
		}
		if occupant("a") != "" {
			t.Errorf("%s: an address that is not fixed is occupied", script)
		}
		fx.tx.Set(addressKey(foreignAddr), []byte("a"))
		if got := occupant("a"); got != want {
			t.Errorf("%s: the occupant is %q", script, got)
		}
		if want != "" && occupant(want) != "" {
			t.Errorf("%s: the occupant cannot use the address", script)
		}
	}
}

func TestCurrentAddresses(t *testing.T) {
	for script, want := range map[string]string{
		"start a 1":                                  "[] false",
		"start a 1 192.0.2.1; stop a 1":              "[] false",
		"start a 1 192.0.2.1; wait 900h":             "[192.0.2.1] false",
		"start a 1 192.0.2.1; start a 2 192.0.2.2":   "[192.0.2.2 192.0.2.1] false",
		"start a 1 192.0.2.1; start a 2 2001:db8::1": "[192.0.2.1 2001:db8::1] false",

		"start a 1 192.0.2.1; wait 50h; start a 2 192.0.2.2; stop a 2": "[] false",
		"start a 1 192.0.2.1; interim a 1 10.0.0.1 self; interim a 1":  "[10.0.0.1] true",
		"start a 1; start a 2 10.0.0.1 parent=1 self":                  "[10.0.0.1] true",
		"start a 1 10.0.0.1 self; interim a 1 10.0.0.1":                "[10.0.0.1] false",
	} {
		fx := newLineFixture(t)
		fx.play(script)
		p, err := Reader{R: fx.tx}.Presence("a", fx.now, fx.lifetime)
		if got := fmt.Sprint(p.CurrentAddresses()); got != want || err != nil {
			t.Errorf("%s: %s (%v)", script, got, err)
		}
	}
}

func TestAddressHistoryIsBoundedAndRemoved(t *testing.T) {
	fx := newLineFixture(t)
	wantRecords := func(n int) {
		t.Helper()
		if keys, err := kv.Keys(fx.tx, kv.Prefix(addressUsePrefix), 1000); len(keys) != n || err != nil {
			t.Errorf("%d records, want %d (%v)", len(keys), n, err)
		}
	}
	for i := range 2 * MaxPastAddresses {
		fx.play(fmt.Sprintf("start a %d %s line=x", i, netip.AddrFrom4([4]byte{192, 0, 2, byte(i)})))
	}
	wantRecords(MaxPastAddresses)
	fx.play("start b 1 192.0.2.1 line=x parent=2 self; start b 3 192.0.2.2")
	if err := deletePresence(fx.tx, fx.now, "a"); err != nil {
		t.Fatal(err)
	}
	wantRecords(1)
}
