package catalog

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/internal/kv"
	"bsmtpd/spool/history"
)

// Messages that arrive together have the same time, and so do the copies of one message for several accounts.
func TestCopiesOfSelectsOneMessageOfOneAccount(t *testing.T) {
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	tx := store.Begin()
	defer tx.Discard()
	jansen, smit := KeyRef{Login: "jansen"}, KeyRef{Login: "smit"}
	for ref, copies := range map[KeyRef][]Copy{
		jansen: {
			{At: 10, Body: 1, MessageID: 7, Expires: 100},
			{At: 10, Body: 2, MessageID: 8, Expires: 100},
			{At: 10, Body: 3, MessageID: 7, Expires: 50},
		},
		smit: {{At: 10, Body: 4, MessageID: 7, Expires: 100}},
	} {
		for _, c := range copies {
			if err := tx.Set(copyKey(ref, c.CopyID), kv.Encode(c)); err != nil {
				t.Fatal(err)
			}
		}
	}
	got, err := Reader{R: tx}.CopiesOf(jansen, &history.Entry{AttemptID: history.AttemptID{ID: 7}, At: 10}, 50)
	if err != nil || len(got) != 1 || got[0].Body != 1 {
		t.Errorf("%+v, %v", got, err)
	}
}
