package directory

import (
	"slices"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestQuotasAgreeWithAccounts(t *testing.T) {
	store := openStore(t)
	tx := store.Begin()
	defer tx.Discard()
	for login, record := range map[mail.Login][]byte{
		"a":  kv.Encode(Account{Login: "a", Quota: 1}),
		"aa": kv.Encode(Account{Login: "aa", Aliases: []string{"x"}}),
		"b":  kv.Encode(Account{Login: "b", Filtered: true}),
		"c":  []byte("damaged"),
		"d":  kv.Encode(Account{Login: "d", Filtered: true, Quota: 1 << 40}),
		"e":  kv.Encode(Account{Login: "e", Filtered: true, Quota: -1}), // needs the full decoder
	} {
		if err := tx.Set(accountKey(login), record); err != nil {
			t.Fatal(err)
		}
	}
	var err error
	got := slices.Collect(Reader{R: tx}.Quotas("a", Limits{Quota: 10, QuotaFiltered: 20}, &err))
	if want := []AccountQuota{{"aa", 10}, {"b", 20}, {"d", 1 << 40}, {"e", 20}}; !slices.Equal(got, want) || mail.KindOf(err) != mail.Broken {
		t.Errorf("got %v and %v, want %v and a damaged record", got, err, want)
	}
}
