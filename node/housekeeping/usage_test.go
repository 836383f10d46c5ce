package housekeeping

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// ledger is a cluster that keeps usage, and counts what it was asked.
type ledger struct {
	*kv.Store
	now   mail.Time
	asked int
}

func (l *ledger) change(do func(kv.Tx) error) error {
	tx := l.Begin()
	if err := do(tx); err != nil {
		return err
	}
	return tx.Commit()
}

func (l *ledger) ExpireRelay(_ context.Context, c relay.Expire) (n int, err error) {
	l.asked++
	return n, l.change(func(tx kv.Tx) error {
		n, err = c.Apply(tx, l.now)
		return err
	})
}

// Two years later usage goes, a thousand rows at a time, and a cluster in which nothing is old hears
// of nothing.
func TestUsageGoesAfterTwoYears(t *testing.T) {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 8 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	l := &ledger{Store: db, now: mail.At(time.Date(2026, 12, 21, 12, 0, 0, 0, time.UTC))}
	if err := l.change(func(tx kv.Tx) (err error) {
		for i := range 2*relay.MaxExpire + 1 {
			if err == nil {
				err = relay.CountInbound(tx, l.now, mail.Login(fmt.Sprint("customer", i)), "customer.example", 100)
			}
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	keeper := UsagePruner{State: relay.Reader{R: db}, Cluster: l, Now: func() mail.Time { return l.now }}
	left := func() (n int) {
		t.Helper()
		if err := keeper.Prune(t.Context()); err != nil {
			t.Fatal(err)
		}
		for range keeper.State.AllUsage(&err) {
			n++
		}
		return n
	}
	for _, step := range []struct {
		at          string
		left, asked int
	}{{"2026-12-21", 2001, 0}, {"2028-12-31", 2001, 0}, {"2029-01-01", 0, 3}, {"2029-01-02", 0, 3}} {
		at, err := time.Parse("2006-01-02", step.at)
		if err != nil {
			t.Fatal(err)
		}
		l.now = mail.At(at.Add(12 * time.Hour))
		if n := left(); n != step.left || l.asked != step.asked {
			t.Errorf("on %s there are %d rows after %d commands; expected %d after %d", step.at, n, l.asked, step.left, step.asked)
		}
	}
}
