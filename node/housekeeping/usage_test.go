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

// fakeCluster applies expiry commands to a local store and counts them.
type fakeCluster struct {
	*kv.Store
	now      mail.Time
	commands int
}

func (cl *fakeCluster) update(fn func(kv.Tx) error) error {
	tx := cl.Begin()
	if err := fn(tx); err != nil {
		return err
	}
	return tx.Commit()
}

func (cl *fakeCluster) ExpireRelay(_ context.Context, c relay.Expire) (n int, err error) {
	cl.commands++
	return n, cl.update(func(tx kv.Tx) error {
		n, err = c.Apply(tx, cl.now)
		return err
	})
}

// Usage records are deleted after two years, 1,000 per command. No command is proposed while none has expired.
func TestUsageExpiresAfterTwoYears(t *testing.T) {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 8 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	cl := &fakeCluster{Store: db, now: mail.At(time.Date(2026, 12, 21, 12, 0, 0, 0, time.UTC))}
	if err := cl.update(func(tx kv.Tx) (err error) {
		for i := range 2*relay.MaxExpire + 1 {
			if err == nil {
				err = relay.CountInbound(tx, cl.now, mail.Login(fmt.Sprint("customer", i)), "customer.example", 100)
			}
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	pruner := UsagePruner{State: relay.Reader{R: db}, Cluster: cl, Now: func() mail.Time { return cl.now }}
	remaining := func() (n int) {
		t.Helper()
		if err := pruner.Prune(t.Context()); err != nil {
			t.Fatal(err)
		}
		for range pruner.State.AllUsage(&err) {
			n++
		}
		return n
	}
	for _, step := range []struct {
		at                  string
		remaining, commands int
	}{{"2026-12-21", 2001, 0}, {"2028-12-31", 2001, 0}, {"2029-01-01", 0, 3}, {"2029-01-02", 0, 3}} {
		at, err := time.Parse("2006-01-02", step.at)
		if err != nil {
			t.Fatal(err)
		}
		cl.now = mail.At(at.Add(12 * time.Hour))
		if n := remaining(); n != step.remaining || cl.commands != step.commands {
			t.Errorf("on %s there are %d rows after %d commands; expected %d after %d", step.at, n, cl.commands, step.remaining, step.commands)
		}
	}
}
