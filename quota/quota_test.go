package quota

import (
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"
)

// After any sequence of operations, usage is the sum of the stored messages.
func TestUsageIsSumOfStoredMessages(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		logins := []mail.Login{"a", "aa", "b"}
		stored := map[mail.Login][]int64{}
		sum := func(l mail.Login) (n int64) {
			for _, s := range stored[l] {
				n += s
			}
			return n
		}
		change := func(f func(kv.Tx) error) error {
			tx := db.Begin()
			if err := f(tx); err != nil {
				tx.Discard()
				return err
			}
			return tx.Commit()
		}
		t.Repeat(map[string]func(*rapid.T){
			"charge": func(t *rapid.T) {
				l := rapid.SampledFrom(logins).Draw(t, "login")
				size := rapid.SampledFrom([]int64{0, 1, 50, 100, 1 << 30}).Draw(t, "size")
				if err := change(func(tx kv.Tx) error { return Charge(tx, l, size) }); err != nil {
					t.Fatal(err)
				}
				stored[l] = append(stored[l], size)
			},
			"refund": func(t *rapid.T) {
				l := rapid.SampledFrom(logins).Draw(t, "login")
				n := rapid.IntRange(0, len(stored[l])).Draw(t, "messages")
				var bytes int64
				for _, s := range stored[l][:n] {
					bytes += s
				}
				if err := change(func(tx kv.Tx) error { return Refund(tx, l, bytes, int64(n)) }); err != nil {
					t.Fatal(err)
				}
				stored[l] = stored[l][n:]
			},
			"refund too much": func(t *rapid.T) {
				l := rapid.SampledFrom(logins).Draw(t, "login")
				excess := rapid.SampledFrom([]Usage{{1, 0}, {0, 1}, {1, 1}}).Draw(t, "more")
				err := change(func(tx kv.Tx) error {
					return Refund(tx, l, sum(l)+excess.Bytes, int64(len(stored[l]))+excess.Messages)
				})
				if mail.KindOf(err) != mail.Broken {
					t.Fatalf("a refund of %+v more than there is: %v", excess, err)
				}
			},
			"": func(t *rapid.T) {
				for _, l := range logins {
					if u, err := (Reader{db}).Usage(l); err != nil || u != (Usage{sum(l), int64(len(stored[l]))}) {
						t.Fatalf("%s holds %v: %+v, %v", l, stored[l], u, err)
					}
					if row, err := db.Get(usageKey(l)); err != nil || (row == nil) != (len(stored[l]) == 0) {
						t.Fatalf("%s holds %d messages and has the row %x, %v", l, len(stored[l]), row, err)
					}
				}
			},
		})
	})
}

func TestTheLimitIsInclusive(t *testing.T) {
	for _, c := range []struct {
		stored, size, limit int64
		want                bool
	}{
		{0, 100, 100, true}, {0, 101, 100, false}, {99, 1, 100, true}, {100, 0, 100, true}, {100, 1, 100, false},
		{200, 0, 100, false}, {200, 1, 100, false}, {0, 1 << 62, 1<<63 - 1, true}, {0, 1, 0, false}, {0, 0, 0, true},
	} {
		if got := (Level{Used: c.stored, Limit: c.limit}).Excess(c.size) == 0; got != c.want {
			t.Errorf("%d bytes for an account that holds %d of %d: %v", c.size, c.stored, c.limit, got)
		}
	}
}

func TestDamagedUsageIsReported(t *testing.T) {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	tx := db.Begin()
	tx.Set(usageKey("a"), []byte{0xff})
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	if _, err := Get(db, "a"); mail.KindOf(err) != mail.Broken {
		t.Errorf("a damaged row: %v", err)
	}
}
