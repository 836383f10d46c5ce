package credentials

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestSecretsAreSetOneByOneAndLeaveWithTheirAccount(t *testing.T) {
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	tx := store.Begin()
	defer tx.Discard()
	accountCreated := func(c relay.Client) (mail.Time, error) {
		if c.Login == "nobody" {
			return 0, mail.Fail(mail.NotFound, "there is no account nobody")
		}
		return 7, nil
	}
	put := Put{By: "op", Items: []Item{
		{Login: "jansen", Hash: "$1$one"}, {Login: "jansen", Server: "exchange", Hash: "$1$two"}, {Login: "jansen", ATRNSecret: "0123456789abcdef"},
		{Login: "jansen2", Hash: "$1$three"}, {Login: "nobody", Hash: "$1$four"}, {Login: "jansen"}, {Login: "jansen", Server: "exchange", ATRNSecret: "0123456789abcdef"},
		{Login: "jansen", Hash: "a hash with blanks"},
	}}
	results, err := put.Apply(tx, 9, accountCreated)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []mail.Kind{0, 0, 0, 0, mail.NotFound, mail.Invalid, mail.Invalid, mail.Invalid} {
		if got := mail.KindOf(results[i].Err()); got != want || (want == 0) != results[i].Created {
			t.Errorf("item %d: %v, created %v; want %v", i, results[i].Err(), results[i].Created, want)
		}
	}
	r := Reader{tx}
	list := func(login mail.Login) string {
		var out []string
		for s := range r.List(login, &err) {
			out = append(out, fmt.Sprintf("%s %s %d", s.Client, string(s.Hash), s.AccountCreated))
		}
		if err != nil {
			t.Fatal(err)
		}
		return strings.Join(out, ", ")
	}
	if got := list("jansen"); got != "jansen $1$one 7, jansen/exchange $1$two 7" {
		t.Errorf("jansen has %s", got)
	}
	if text := fmt.Sprintf("%v %+v %#v", put, put, put); strings.Contains(text, "$1$") || strings.Contains(text, "0123456789") {
		t.Errorf("a command shows its secrets: %s", text)
	}

	// Renew has no effect if the password has changed in the meantime.
	for _, prev := range []pwhash.Hash{"$1$old", "$1$one"} {
		if err := (Renew{Login: "jansen", OldHash: prev, Hash: "$argon2id$" + prev}).Apply(tx); err != nil {
			t.Fatal(err)
		}
	}
	if got := list("jansen"); !strings.HasPrefix(got, "jansen $argon2id$$1$one 7,") {
		t.Errorf("renewed to %s", got)
	}
	if err := RecordKinds.DeleteAccount(tx, "jansen"); err != nil || list("jansen") != "" || list("jansen2") != "jansen2 $1$three 7" {
		t.Errorf("after jansen has left: %v, %q, %q", err, list("jansen"), list("jansen2"))
	}
	if s, err := r.ATRNSecret("jansen"); s != nil || err != nil {
		t.Errorf("the ATRN secret was not deleted: %v, %v", s, err)
	}
	if err := (Remove{Login: "jansen"}).Apply(tx); mail.KindOf(err) != mail.NotFound {
		t.Errorf("removed twice: %v", err)
	}
}
