package learned

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// monday is the start time of the tests.
var monday = mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))

// fixture is an in-memory state store with a manual clock.
type fixture struct {
	t   testing.TB
	db  *kv.Store
	now mail.Time
}

func newFixture(t testing.TB) *fixture {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return &fixture{t, db, monday}
}

func (fx *fixture) reader() Reader                  { return Reader{R: fx.db} }
func (fx *fixture) advance(d time.Duration)         { fx.now = fx.now.Add(d) }
func (fx *fixture) must(err error)                  { fx.t.Helper(); must(fx.t, err) }
func ownsAll(mail.Login, mail.Domain) (bool, error) { return true, nil }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// update applies one command atomically.
func (fx *fixture) update(apply func(kv.Tx) error) error {
	fx.t.Helper()
	tx := fx.db.Begin()
	overlay := kv.NewOverlay(tx)
	err := apply(overlay)
	if err == nil {
		err = overlay.Apply()
	}
	if err != nil {
		fx.must(tx.Discard())
		return err
	}
	return tx.Commit()
}

func (fx *fixture) learn(c Learn) {
	fx.t.Helper()
	fx.must(fx.update(func(tx kv.Tx) error { return c.Apply(tx, fx.now, ownsAll) }))
}

// changeRecipients changes the recipients of jansen.example.
func (fx *fixture) changeRecipients(c ChangeRecipients) (res ChangeResult, err error) {
	fx.t.Helper()
	c.Domain, c.By = "jansen.example", "op"
	err = fx.update(func(tx kv.Tx) (err error) { res, err = c.Apply(tx, fx.now, "jansen"); return err })
	return res, err
}

// prune deletes all expired records in batches and returns their number.
func (fx *fixture) prune(scanLimit int) (n int) {
	fx.t.Helper()
	for after := []byte(nil); ; {
		expired, last, err := fx.reader().ExpiredKeys(after, fx.now, scanLimit)
		fx.must(err)
		if len(expired) > 0 {
			fx.must(fx.update(func(tx kv.Tx) error {
				deleted, err := Expire{Keys: expired}.Apply(tx, fx.now)
				n += deleted
				return err
			}))
		}
		if after = last; last == nil {
			return n
		}
	}
}

// countRecords returns the number of this package's records.
func (fx *fixture) countRecords() (n int) {
	var err error
	for range fx.db.Scan([]byte(Prefix), kv.PrefixEnd([]byte(Prefix)), &err) {
		n++
	}
	fx.must(err)
	return n
}
