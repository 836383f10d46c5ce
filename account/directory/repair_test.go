package directory

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Operations on a corrupt account fail until it is overwritten in full, which also removes its old index entries.
func TestADamagedAccountIsWrittenAnewAsAWhole(t *testing.T) {
	fx := openFixture(t)
	fx.now = mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	fx.mustPutAccount("anna", withAddresses("192.0.2.1", "192.0.2.2"), withAliases("info", "sales"))
	fx.mustPutAccount("bert", withAddresses("192.0.2.3"))
	fx.mustPutDomain("a.example", "anna")
	corrupt := func() {
		if err := fx.update(func(tx kv.Tx) error { return tx.Set(accountKey("anna"), []byte{0xff}) }); err != nil {
			t.Fatal(err)
		}
	}
	corrupt()
	wantDamaged := func(op string, err error) {
		t.Helper()
		if mail.KindOf(err) != mail.Broken || !strings.Contains(err.Error(), "account anna is damaged") || !strings.Contains(err.Error(), "account import") {
			t.Errorf("%s: %v", op, err)
		}
	}
	_, err := fx.reader().Account("anna")
	wantDamaged("read", err)
	_, err = fx.reader().Lookup("info@a.example")
	wantDamaged("look up", err)
	wantDamaged("remove", fx.removeAccount("anna"))

	// One damaged account does not keep the others of its batch from being written.
	results := fx.putAccounts(PutAccount{Account: Account{Login: "anna"}, IfVersion: 1}, PutAccount{Account: Account{Login: "anna"}, IfVersion: 0}, PutAccount{Account: Account{Login: "cor"}, IfVersion: 0})
	wantDamaged("set", results[0].Err())
	wantDamaged("add", results[1].Err())
	if results[2].Err() != nil {
		t.Error(results[2].Err())
	}

	// A rejected replacement leaves the corrupt record in place for a later repair.
	clash := Account{Login: "anna"}
	withAddresses("192.0.2.3")(&clash)
	if p := fx.putAccounts(PutAccount{Account: clash, IfVersion: AnyVersion})[0]; mail.KindOf(p.Err()) != mail.Exists {
		t.Errorf("clash: %v", p.Err())
	}
	_, err = fx.reader().Account("anna")
	wantDamaged("read", err)

	replacement := Account{Login: "anna"}
	withAddresses("192.0.2.2")(&replacement)
	withAliases("sales")(&replacement)
	p := fx.putAccounts(PutAccount{Account: replacement, IfVersion: AnyVersion})[0]
	if p.Err() != nil || p.Version < 1_000_000 {
		t.Fatalf("%+v", p)
	}
	accounts := map[mail.Login]Account{"anna": replacement, "cor": {}}
	bert := Account{}
	withAddresses("192.0.2.3")(&bert)
	accounts["bert"] = bert
	var rows []string
	for r := range strings.SplitSeq(dumpRecords(t, fx.store), "\n") {
		if !strings.HasPrefix(r, kv.CorruptPrefix) {
			rows = append(rows, r)
		}
	}
	if got, want := strings.Join(rows, "\n"), expectedRecords(accounts, map[mail.Domain]mail.Login{"a.example": "anna"}, nil, nil); got != want {
		t.Errorf("rows\n%s\nwanted\n%s", got, want)
	}
	if v, err := fx.store.Get([]byte(kv.CorruptPrefix + "A/anna")); err != nil || v == nil {
		t.Errorf("nothing was set aside: %v", err)
	}
	if p := fx.putAccounts(PutAccount{Account: Account{Login: "anna"}, IfVersion: 1})[0]; mail.KindOf(p.Err()) != mail.Conflict {
		t.Errorf("write with the lost version: got %v, want a conflict", p.Err())
	}
}
