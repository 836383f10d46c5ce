package relay

import (
	"slices"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func open(t testing.TB) *kv.Store {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 8 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return db
}

// BenchmarkCharge is what a message costs that a customer sends, in a batch of twenty, among a
// hundred customers.
func BenchmarkCharge(b *testing.B) {
	db := open(b)
	logins := make([]mail.Login, 100)
	for i := range logins {
		logins[i] = mail.Login("customer" + string(rune('a'+i/10)) + string(rune('a'+i%10)))
	}
	paid := Plan{Messages: 1 << 15, Unknown: 1 << 15, Suspect: 10, To: 500, ToUnknown: 500}
	now := mail.Time(1_766_313_960_000_000)
	var spent []time.Duration // the median says what it takes on a busy machine, too
	i := 0
	for b.Loop() {
		tx := db.BeginSized(8 << 10)
		over := kv.NewOverlay(tx)
		for range 20 {
			s := Sent{Client: Client{logins[i%len(logins)], "192.0.2.10"}, To: 1, Ours: "customer.example", Plan: paid, Bursts: Bursts{1 << 30, 10}}
			began := time.Now()
			if got, err := s.Charge(over, now, 4096); err != nil || got.Over != nil {
				b.Fatal(got, err)
			}
			spent = append(spent, time.Since(began))
			if err := over.Apply(); err != nil {
				b.Fatal(err)
			}
			i++
			now += 20_000
		}
		if err := tx.Commit(); err != nil { // the messages' own rows are committed with these
			b.Fatal(err)
		}
	}
	slices.Sort(spent)
	b.ReportMetric(float64(spent[len(spent)/2].Nanoseconds()), "ns/message")
}
