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
	rows, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	tx := rows.Begin()
	defer tx.Discard()
	made := func(c relay.Client) (mail.Time, error) {
		if c.Login == "nobody" {
			return 0, mail.Fail(mail.NotFound, "there is no account nobody")
		}
		return 7, nil
	}
	put := Put{By: "op", Items: []Item{
		{Login: "jansen", Hash: "$1$one"}, {Login: "jansen", Server: "exchange", Hash: "$1$two"}, {Login: "jansen", Turn: "0123456789abcdef"},
		{Login: "jansen2", Hash: "$1$three"}, {Login: "nobody", Hash: "$1$four"}, {Login: "jansen"}, {Login: "jansen", Server: "exchange", Turn: "0123456789abcdef"},
		{Login: "jansen", Hash: "a hash with blanks"},
	}}
	done, err := put.Apply(tx, 9, made)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []mail.Kind{0, 0, 0, 0, mail.NotFound, mail.Invalid, mail.Invalid, mail.Invalid} {
		if got := mail.KindOf(done[i].Err()); got != want || (want == 0) != done[i].Created {
			t.Errorf("item %d: %v, created %v; want %v", i, done[i].Err(), done[i].Created, want)
		}
	}
	r := Reader{tx}
	list := func(login mail.Login) string {
		var out []string
		for s := range r.Of(login, &err) {
			out = append(out, fmt.Sprintf("%s %s %d", s.Client, string(s.Hash), s.Of))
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

	// A password that was changed meanwhile is not renewed.
	for _, was := range []pwhash.Hash{"$1$old", "$1$one"} {
		if err := (Renew{Login: "jansen", Was: was, Hash: "$argon2id$" + was}).Apply(tx); err != nil {
			t.Fatal(err)
		}
	}
	if got := list("jansen"); !strings.HasPrefix(got, "jansen $argon2id$$1$one 7,") {
		t.Errorf("renewed to %s", got)
	}
	if err := Forget(tx, "jansen"); err != nil || list("jansen") != "" || list("jansen2") != "jansen2 $1$three 7" {
		t.Errorf("after jansen has left: %v, %q, %q", err, list("jansen"), list("jansen2"))
	}
	if s, err := r.Turning("jansen"); s != nil || err != nil {
		t.Errorf("his secret for ATRN is left: %v, %v", s, err)
	}
	if err := (Remove{Login: "jansen"}).Apply(tx); mail.KindOf(err) != mail.NotFound {
		t.Errorf("removed twice: %v", err)
	}
}
