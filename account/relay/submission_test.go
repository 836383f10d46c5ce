package relay

import (
	"slices"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func openStore(t testing.TB) *kv.Store {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 8 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return db
}

// BenchmarkCharge measures the cost of charging one message, with batches of 20 messages and 100 accounts.
func BenchmarkCharge(b *testing.B) {
	db := openStore(b)
	logins := make([]mail.Login, 100)
	for i := range logins {
		logins[i] = mail.Login("customer" + string(rune('a'+i/10)) + string(rune('a'+i%10)))
	}
	paid := Plan{Messages: 1 << 15, UnknownSenderMessages: 1 << 15, SuspectMessages: 10, MaxRecipients: 500, MaxUnknownSenderRecipients: 500}
	now := mail.Time(1_766_313_960_000_000)
	var durations []time.Duration // the median is meaningful even on a busy machine
	i := 0
	for b.Loop() {
		tx := db.BeginSized(8 << 10)
		overlay := kv.NewOverlay(tx)
		for range 20 {
			s := Submission{Client: Client{logins[i%len(logins)], "192.0.2.10"}, Recipients: 1, AccountDomain: "customer.example", Plan: paid, BurstPolicy: BurstPolicy{1 << 30, 10}}
			start := time.Now()
			if got, err := s.Charge(overlay, now, 4096); err != nil || got.Rejection != nil {
				b.Fatal(got, err)
			}
			durations = append(durations, time.Since(start))
			if err := overlay.Apply(); err != nil {
				b.Fatal(err)
			}
			i++
			now += 20_000
		}
		if err := tx.Commit(); err != nil { // not timed, because the messages' own records share this commit
			b.Fatal(err)
		}
	}
	slices.Sort(durations)
	b.ReportMetric(float64(durations[len(durations)/2].Nanoseconds()), "ns/message")
}
