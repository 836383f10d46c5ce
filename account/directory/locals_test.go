package directory

import (
	"maps"
	"slices"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// localsIn gives whose each local part is, as rows say.
func localsIn(t *testing.T, r kv.Reader) map[string]mail.Login {
	t.Helper()
	out := map[string]mail.Login{}
	var err error
	for k, v := range r.Scan([]byte(LocalRows), kv.PrefixEnd([]byte(LocalRows)), &err) {
		out[string(k[len(LocalRows):])] = mail.Login(v)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// Whether the rows come in order from elsewhere or are here, the same is made of them.
func TestLocalPartsFollowFromTheAccounts(t *testing.T) {
	o := newOffice(t)
	db := o.store
	change := func(f func(tx kv.Tx) error) {
		t.Helper()
		if err := o.change(f); err != nil {
			t.Fatal(err)
		}
	}
	set := func(a Account) {
		change(func(tx kv.Tx) error { return tx.Set(accountKey(a.Login), kv.Encode(a)) })
	}
	set(Account{Login: "bakker", Aliases: []string{"piet", "jansen", "info"}}) // the last two are others' as well
	set(Account{Login: "devries", Aliases: []string{"info"}})
	set(Account{Login: "jansen"})
	change(func(tx kv.Tx) error { return tx.Set(accountKey("smit"), []byte("damaged")) })
	want := map[string]mail.Login{"bakker": "bakker", "piet": "bakker", "jansen": "jansen", "info": "bakker", "devries": "devries", "smit": "smit"}

	var l Locals
	var err error
	for k, v := range db.Scan([]byte{0}, []byte{0xff}, &err) {
		l.See(k, v)
	}
	var keys []string
	got := map[string]mail.Login{}
	for k, v := range l.Rows() {
		keys = append(keys, string(k))
		got[string(k[len(LocalRows):])] = mail.Login(v)
	}
	if err != nil || !maps.Equal(got, want) || !slices.IsSorted(keys) {
		t.Errorf("of a stream: %v, %v", got, err)
	}

	mendAll := func() (made int, twice []string) {
		for last := mail.Login(""); ; {
			var m Mended
			change(func(tx kv.Tx) (err error) {
				m, err = MendLocals(tx, db, last, 2)
				return err
			})
			made, twice = made+m.Made, append(twice, m.Twice...)
			if last = m.Last; last == "" {
				return made, twice
			}
		}
	}
	mendAll()
	if got := localsIn(t, db); !maps.Equal(got, want) {
		t.Errorf("of rows that are here: %v", got)
	}
	if made, twice := mendAll(); made != 0 || !slices.Equal(twice, []string{"jansen of bakker", "info of devries"}) {
		t.Errorf("a second look makes %d rows and tells of %v", made, twice)
	}

	// What is somebody's already stays his, but for logins; and who gives up an alias does
	// not take it from the other one.
	change(func(tx kv.Tx) error { return tx.Set(localKey("info"), []byte("devries")) })
	mendAll()
	if put := o.put(PutAccount{Account: Account{Login: "bakker"}, IfVersion: AnyVersion}); put[0].Err() != nil {
		t.Fatal(put)
	}
	want["info"] = "devries"
	delete(want, "piet")
	if got := localsIn(t, db); !maps.Equal(got, want) {
		t.Errorf("after a change: %v", got)
	}
}
