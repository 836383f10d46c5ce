package bounce

import (
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const dnsTimeout = 15 * time.Second

// isForgedByName is the fixture's Deps.IsSenderForged. The sender's domain selects the result.
func isForgedByName(ctx context.Context, from mail.Address, _ mail.Time, _ io.Reader) bool {
	if from.Domain() == "slow.example" {
		select {
		case <-time.After(dnsTimeout):
		case <-ctx.Done():
		}
	}
	return from.Domain() == "forged.example"
}

// addChanged adds a pending DSN for a message of its own, and wakes the server.
func (f *fixture) addChanged(from mail.Address, change ...func(*spool.PendingDSN)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.seq++
	dsn := pendingDSN(change...)
	dsn.From, dsn.Key.Seq, dsn.Body = from, f.seq, spool.BodyID(f.seq)
	f.pending = append(f.pending, dsn)
	f.server.Wake()
}

func TestForgedSenderGetsNoDSN(t *testing.T) {
	cases := map[string]struct {
		change   func(*spool.PendingDSN)
		protocol int
		wantSent int
	}{
		"bounce":          {func(*spool.PendingDSN) {}, 26, 0},
		"delay warning":   {func(d *spool.PendingDSN) { d.To[0].Action = spool.NotifyDelayed }, 26, 0},
		"full mailbox":    {func(d *spool.PendingDSN) { d.Key.Queue = "mailbox/jansen" }, 26, 0},
		"submitted":       {func(d *spool.PendingDSN) { d.Authenticated = true }, 26, 1},
		"outbound":        {func(d *spool.PendingDSN) { d.Key.Queue = "out/world.example" }, 26, 1},
		"rollback window": {func(*spool.PendingDSN) {}, 25, 1},
	}
	for name, c := range cases {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.server.Protocol = func() (int, error) { return c.protocol, nil }
			f.addChanged("anna@forged.example", c.change)
			synctest.Wait()
			if len(f.sent) != c.wantSent || len(f.withheld) != 1-c.wantSent || f.NumPending() != 0 {
				t.Errorf("%s: %d sent, %d withheld and %d pending", name, len(f.sent), len(f.withheld), f.NumPending())
			}
		})
	}
}

func TestSlowDNSDelaysOnlyItsOwnDomain(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		const slow = 2 * maxChecks
		for i := range slow {
			f.addChanged(mail.Address(fmt.Sprintf("user%d@slow.example", i)))
		}
		f.addChanged("els@example.org")
		synctest.Wait()
		if sent, _ := f.counts(); sent != 1 {
			t.Errorf("%d DSNs were sent at once", sent)
		}
		time.Sleep(slow/maxChecksPerDomain*dnsTimeout + time.Second)
		if sent, _ := f.counts(); sent != slow+1 {
			t.Errorf("%d DSNs were sent in the end", sent)
		}
	})
}

// Otherwise forged mail could delay the bounces of the sender's own mail.
func TestForgedMailDoesNotUseTheHourlyLimit(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		cfg := f.server.Config()
		cfg.PerSender = 1
		f.server.SetConfig(cfg)
		var checks atomic.Int32
		f.server.IsSenderForged = func(context.Context, mail.Address, mail.Time, io.Reader) bool { return checks.Add(1) <= 3 }
		for range 5 {
			f.addChanged("els@example.org")
			time.Sleep(5 * time.Minute)
		}
		synctest.Wait()
		if len(f.withheld) != 3 || len(f.sent) != 1 || f.NumPending() != 1 || checks.Load() != 5 {
			t.Errorf("%d withheld, %d sent and %d pending after %d checks", len(f.withheld), len(f.sent), f.NumPending(), checks.Load())
		}
	})
}
