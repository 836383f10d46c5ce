package directory

import (
	"encoding/hex"
	"testing"

	"bsmtpd/internal/kv"
)

func TestBillingFieldsKeepTheirKeys(t *testing.T) {
	a := Account{Login: "a", Name: "n", Reference: "r", Note: "t"}
	c := PutAccounts{Items: []PutAccount{{Account: a, Sync: SyncLeft}}, Exchange: true}
	const want = "a30181a201a40161611823616e18246172182561740302026016f5"
	if got := hex.EncodeToString(kv.Encode(c)); got != want {
		t.Errorf("got %s", got)
	}
}
