package directory

import (
	"encoding/hex"
	"net/netip"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestBillingFieldsKeepTheirKeys(t *testing.T) {
	a := Account{Login: "a", Name: "n", Reference: "r", Note: "t"}
	c := PutAccounts{Items: []PutAccount{{Account: a, Sync: SyncLeft}}, Exchange: true}
	const want = "a30181a201a40161611823616e18246172182561740302026016f5"
	if got := hex.EncodeToString(kv.Encode(c)); got != want {
		t.Errorf("got %s", got)
	}
}

func TestAFormerFixedAddressIsReassignedOnceAnotherAccountHasIt(t *testing.T) {
	fx := newFixture(t)
	assign := func(login mail.Login, addresses ...netip.Addr) {
		fx.putAccounts(PutAccount{Account: Account{Login: login, Addresses: addresses}, IfVersion: AnyVersion})
	}
	check := func(when string, login mail.Login, want bool) {
		if got, err := fx.reader().IsReassigned(login, sourceIPv4, 1, 0); got != want || err != nil {
			t.Errorf("%s: got %t, %v", when, got, err)
		}
	}
	assign("anna", sourceIPv4)
	assign("anna", sourceIPv6)
	check("nobody has it", "anna", false)
	assign("bert", sourceIPv4)
	check("bert has it", "anna", true)
	check("it never was carla's", "carla", false)
	assign("bert")
	assign("anna", sourceIPv4)
	check("anna has it again", "anna", false)
}
