package learned

import (
	"testing"

	"bsmtpd/internal/kv"
)

// A damaged record is ignored and makes no operation fail.
func FuzzRecords(f *testing.F) {
	f.Add([]byte("jansen\x00gbank.example"), kv.Encode(GreylistEntry{1, 2, 3}))
	f.Add([]byte("jansen\x00djansen.example"), kv.Encode(Domain{List: ListInfo{Addresses: 3}}))
	f.Add([]byte("\x00w12345678"), encodeToken(Token{Spam: 3, Ham: 4}, 20000))
	f.Add(changeKey("jansen", 1)[len(Prefix):], append(make([]byte, 8), 1, 2))
	f.Add([]byte("\x00xjansen"), []byte{})
	f.Add(listKey("jansen", "jansen.example", "")[len(Prefix):], []byte("\nb\na\n"))
	f.Add([]byte("\x00n"), []byte("no sizes"))
	f.Fuzz(func(t *testing.T, key, value []byte) {
		fx := newFixture(t)
		key = append([]byte(Prefix), key...)
		must(t, fx.update(func(tx kv.Tx) error { return tx.Set(key, value) }))
		fx.recordStatus("piet", Unknown, "")
		fx.greylist("jansen", "bank.example")
		if _, err := fx.changeRecipients(ChangeRecipients{Add: []string{"piet"}}); err != nil {
			t.Error(err)
		}
		if !fx.recipient("piet@jansen.example").Listed {
			t.Error("what is listed is not")
		}
		var c TokenCache
		must(t, c.Sync(fx.reader(), ""))
		fx.prune(1)
		_ = decodeTokenChange(value, func(Token) {})
	})
}
