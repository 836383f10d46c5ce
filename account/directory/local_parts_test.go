package directory

import (
	"maps"
	"slices"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// readLocalPartIndex returns the stored owner of each local part.
func readLocalPartIndex(t *testing.T, r kv.Reader) map[string]mail.Login {
	t.Helper()
	out := map[string]mail.Login{}
	var err error
	for k, v := range r.Scan([]byte(LocalPartPrefix), kv.PrefixEnd([]byte(LocalPartPrefix)), &err) {
		out[string(k[len(LocalPartPrefix):])] = mail.Login(v)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// LocalPartIndexer and RepairLocalParts build the same index.
func TestLocalPartsFollowFromTheAccounts(t *testing.T) {
	fx := newFixture(t)
	db := fx.store
	change := func(f func(tx kv.Tx) error) {
		t.Helper()
		if err := fx.update(f); err != nil {
			t.Fatal(err)
		}
	}
	set := func(a Account) {
		change(func(tx kv.Tx) error { return tx.Set(accountKey(a.Login), kv.Encode(a)) })
	}
	set(Account{Login: "bakker", Aliases: []string{"piet", "jansen", "info"}}) // the last two conflict with other accounts
	set(Account{Login: "devries", Aliases: []string{"info"}})
	set(Account{Login: "jansen"})
	change(func(tx kv.Tx) error { return tx.Set(accountKey("smit"), []byte("damaged")) })
	want := map[string]mail.Login{"bakker": "bakker", "piet": "bakker", "jansen": "jansen", "info": "bakker", "devries": "devries", "smit": "smit"}

	var l LocalPartIndexer
	var err error
	for k, v := range db.Scan([]byte{0}, []byte{0xff}, &err) {
		l.Add(k, v)
	}
	var keys []string
	got := map[string]mail.Login{}
	for k, v := range l.Records() {
		keys = append(keys, string(k))
		got[string(k[len(LocalPartPrefix):])] = mail.Login(v)
	}
	if err != nil || !maps.Equal(got, want) || !slices.IsSorted(keys) {
		t.Errorf("of a stream: %v, %v", got, err)
	}

	repairAll := func() (repaired int, conflicts []string) {
		for last := mail.Login(""); ; {
			var res RepairResult
			change(func(tx kv.Tx) (err error) {
				res, err = RepairLocalParts(tx, db, last, 2)
				return err
			})
			repaired, conflicts = repaired+res.Repaired, append(conflicts, res.Conflicts...)
			if last = res.Last; last == "" {
				return repaired, conflicts
			}
		}
	}
	repairAll()
	if got := readLocalPartIndex(t, db); !maps.Equal(got, want) {
		t.Errorf("of rows that are here: %v", got)
	}
	if repaired, conflicts := repairAll(); repaired != 0 || !slices.Equal(conflicts, []string{"jansen of bakker", "info of devries"}) {
		t.Errorf("a second pass repairs %d records and reports conflicts %v", repaired, conflicts)
	}

	// An indexed alias keeps its owner unless it is another account's login. An account that drops a shared alias
	// does not delete the owner's index entry.
	change(func(tx kv.Tx) error { return tx.Set(localPartKey("info"), []byte("devries")) })
	repairAll()
	if put := fx.putAccounts(PutAccount{Account: Account{Login: "bakker"}, IfVersion: AnyVersion}); put[0].Err() != nil {
		t.Fatal(put)
	}
	want["info"] = "devries"
	delete(want, "piet")
	if got := readLocalPartIndex(t, db); !maps.Equal(got, want) {
		t.Errorf("after a change: %v", got)
	}
}
