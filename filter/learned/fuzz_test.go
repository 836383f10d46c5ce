package learned

import (
	"testing"

	"bsmtpd/internal/kv"
)

// A damaged row says nothing, and stops nobody.
func FuzzRows(f *testing.F) {
	f.Add([]byte("jansen\x00gbank.example"), kv.Encode(Met{1, 2, 3}))
	f.Add([]byte("jansen\x00djansen.example"), kv.Encode(Domain{List: List{Addresses: 3}}))
	f.Add([]byte("\x00w12345678"), packWord(Word{Spam: 3, Ham: 4}, 20000))
	f.Add(changeKey("jansen", 1)[len(Prefix):], append(make([]byte, 8), 1, 2))
	f.Add([]byte("\x00xjansen"), []byte{})
	f.Add(listKey("jansen", "jansen.example", "")[len(Prefix):], []byte("\nb\na\n"))
	f.Add([]byte("\x00n"), []byte("no sizes"))
	f.Fuzz(func(t *testing.T, key, value []byte) {
		w := newWorld(t)
		key = append([]byte(Prefix), key...)
		must(t, w.change(func(tx kv.Tx) error { return tx.Set(key, value) }))
		w.heard("piet", Unknown, "")
		w.attempt("jansen", "bank.example")
		if _, err := w.set(Change{Add: []string{"piet"}}); err != nil {
			t.Error(err)
		}
		if !w.recipient("piet@jansen.example").Listed {
			t.Error("what is listed is not")
		}
		var c Words
		must(t, c.Follow(w.rows(), ""))
		w.tidy(1)
		_ = unpackChange(value, func(Word) {})
	})
}
