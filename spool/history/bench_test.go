package history

import (
	"fmt"
	"net/netip"
	"strconv"
	"syscall"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
)

type silent struct{}

func (silent) Infof(string, ...any)      {}
func (silent) Errorf(string, ...any)     {}
func (silent) Fatalf(f string, a ...any) { panic(fmt.Sprintf(f, a...)) }

func openOnDisk(tb testing.TB) *kv.Store {
	db, err := kv.Open(tb.TempDir(), kv.Options{FS: vfs.Default, Logger: silent{}})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { db.Close() })
	return db
}

// begin is the time of the first attempt in tests.
var begin = mail.At(time.Date(2026, 12, 1, 8, 0, 0, 0, time.UTC))

// usual is an attempt as most are.
func usual(i int, login mail.Login) Attempt {
	return Attempt{Login: login, From: mail.Address(fmt.Sprintf("sender%d@shop%d.example", i%5000, i%700)),
		To: []mail.Address{mail.Address(fmt.Sprintf("info%d@%s.example", i%7, login))}, Client: netip.AddrFrom4([4]byte{198, 51, byte(i >> 8), byte(i)}),
		Helo: fmt.Sprintf("mail.shop%d.example", i%700), Size: 4096 + int64(i%1000), Score: int64(i % 300)}
}

// fill writes so many messages, a command and an event each, 20 in an entry.
func fill(tb testing.TB, db *kv.Store, n int, login func(i int) mail.Login) {
	const together = 20
	all := make([]Attempt, 10_000)
	for i := range all {
		all[i] = usual(i, "")
	}
	for i := 0; i < n; i += together {
		tx := db.Begin()
		over := kv.NewOverlay(tx)
		for j := i; j < min(n, i+together); j++ {
			w := Writer{Tx: over, Now: begin + mail.Time(i)*1000, Step: mail.NewID(uint64(i/together+1), j-i)}
			a := all[j%len(all)]
			a.Login = login(j)
			if err := w.Arrived(w.Step, &a); err != nil {
				tb.Fatal(err)
			}
			if err := w.Left(a.Login, w.Step, Event{What: Delivered, By: "mail.customer.example", Words: "250 2.0.0 Ok: queued as 4F2A"}); err != nil {
				tb.Fatal(err)
			}
			if err := over.Apply(); err != nil {
				tb.Fatal(err)
			}
		}
		if err := tx.Commit(); err != nil {
			tb.Fatal(err)
		}
	}
}

// used is the processor time of this process so far, pebble's work in the background included.
func used(tb testing.TB) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		tb.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func some(i int) mail.Login { return mail.Login("customer" + strconv.Itoa(i*7919%1000)) }

// BenchmarkWrite is what each replica does for a message and its way.
func BenchmarkWrite(b *testing.B) {
	db := openOnDisk(b)
	b.ReportAllocs()
	b.ResetTimer()
	before := used(b)
	fill(b, db, b.N, some)
	b.ReportMetric(float64((used(b)-before).Nanoseconds())/float64(b.N), "cpu-ns/op")
	b.StopTimer()
	if err := db.Flush(); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(room(db))/float64(b.N), "disk-B/op")
}

// room is what rows and large values take on disk.
func room(db *kv.Store) int64 {
	m := db.Metrics()
	all := m.Total()
	return all.TablesSize + int64(m.BlobFiles.LiveSize)
}

// BenchmarkSearch looks through a million messages for one that is not there.
func BenchmarkSearch(b *testing.B) {
	const million = 1_000_000
	for name, c := range map[string]struct {
		login func(int) mail.Login
		q     Query
	}{
		"all":                   {some, Query{All: true, From: NewPattern("nobody@shop.example")}},
		"all/part":              {some, Query{All: true, To: NewPattern("nobody")}},
		"one of a thousand":     {some, Query{Login: some(7), From: NewPattern("nobody@shop.example")}},
		"one account":           {func(int) mail.Login { return "jansen" }, Query{Login: "jansen", From: NewPattern("nobody@shop.example")}},
		"one account, by state": {func(int) mail.Login { return "jansen" }, Query{Login: "jansen", State: StateReturned}},
	} {
		b.Run(name, func(b *testing.B) {
			db := openOnDisk(b)
			fill(b, db, million, c.login)
			if err := db.Flush(); err != nil {
				b.Fatal(err)
			}
			before := used(b)
			for b.Loop() {
				looked := 0
				for at := (Cursor{}); ; looked++ {
					p, err := Reader{db}.Search(&c.q, at, 100)
					if err != nil || len(p.Entries) > 0 {
						b.Fatal(p, err)
					}
					if at = p.Next; !p.More {
						break
					}
				}
				if looked < million/lookRows-1 && c.q.Login != some(7) {
					b.Fatal(looked)
				}
			}
			b.ReportMetric(float64((used(b)-before).Milliseconds())/float64(b.N), "cpu-ms/op")
		})
	}
}
