package keyring

import (
	"bytes"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A cluster rotates its keys for ten years. Each key is kept for its retention period, a node that has not seen the
// newest key cannot add one, and the ring stays bounded.
func TestRotationAndRetention(t *testing.T) {
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	put := func(ring Ring, now mail.Time, prevNumber uint32) (uint32, error) {
		tx := store.Begin()
		n, err := ring.Put(tx, now, Put{Secret: bytes.Repeat([]byte{byte(prevNumber)}, MinSecretBytes), PrevNumber: prevNumber})
		if err != nil {
			tx.Discard()
			return 0, err
		}
		return n, tx.Commit()
	}
	short, long := Ring{Prefix: "s/", Retention: 100 * 24 * time.Hour}, Ring{Prefix: "l/"}
	now := mail.At(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))
	for n := range uint32(40) {
		for _, ring := range []Ring{short, long} {
			keys, err := ring.Keys(store)
			if err != nil {
				t.Fatal(err)
			}
			if prevNumber, due := NextRotation(keys, now); prevNumber != n || !due {
				t.Fatalf("after %d keys the next one follows %d, due: %v", n, prevNumber, due)
			}
			if got, err := put(ring, now, n); err != nil || got != n+1 {
				t.Fatalf("key %d got number %d: %v", n+1, got, err)
			}
			if _, err := put(ring, now, n); mail.KindOf(err) != mail.Conflict {
				t.Fatalf("adding key %d twice: got %v, want a conflict", n+1, err)
			}
		}
		now = now.Add(RotationInterval + time.Hour)
	}
	for _, c := range []struct {
		ring Ring
		want int
	}{{short, 3}, {long, MaxKeys}} {
		keys, err := c.ring.Keys(store)
		if err != nil || len(keys) != c.want || keys[0].Number != 40 {
			t.Errorf("%s has %d keys, want %d, the newest being 40: %+v %v", c.ring.Prefix, len(keys), c.want, keys, err)
		}
	}
}
