package history

import (
	"crypto/md5"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"

	"github.com/cockroachdb/pebble/v2/vfs"
)

type quietLogger struct{}

func (quietLogger) Infof(string, ...any)      {}
func (quietLogger) Errorf(string, ...any)     {}
func (quietLogger) Fatalf(f string, a ...any) { panic(fmt.Sprintf(f, a...)) }

func openOnDisk(tb testing.TB) *kv.Store {
	db, err := kv.Open(tb.TempDir(), kv.Options{FS: vfs.Default, Logger: quietLogger{}})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { db.Close() })
	return db
}

// startTime is the time of the first attempt in tests.
var startTime = mail.At(time.Date(2026, 12, 1, 8, 0, 0, 0, time.UTC))

// typicalAttempt returns the ith of a series of realistic attempts.
func typicalAttempt(i int, login mail.Login) Attempt {
	return Attempt{Login: login, From: mail.Address(fmt.Sprintf("sender%d@shop%d.example", i%5000, i%700)),
		To: []mail.Address{mail.Address(fmt.Sprintf("info%d@%s.example", i%7, login))}, Client: netip.AddrFrom4([4]byte{198, 51, byte(i >> 8), byte(i)}),
		Helo: fmt.Sprintf("mail.shop%d.example", i%700), Size: 4096 + int64(i%1000), Score: int64(i % 300)}
}

// fill records n messages, each with one command and one event, in log entries of 20.
func fill(tb testing.TB, db *kv.Store, n int, login func(i int) mail.Login) {
	fillWith(tb, db, n, func(i int, a *Attempt) {
		a.Login = login(i)
		a.Headers.MessageID = sampleMessageID(i, a)
	})
}

// sampleMessageID returns the Message-ID of the ith message, which is random in practice.
func sampleMessageID(i int, a *Attempt) string {
	return fmt.Sprintf("%x@%s", md5.Sum(strconv.AppendInt(nil, int64(i), 10)), a.Helo)
}

// fillWith is like fill, but complete sets the login and the Headers of the ith message.
func fillWith(tb testing.TB, db *kv.Store, n int, complete func(i int, a *Attempt)) {
	const batchSize = 20
	attempts := make([]Attempt, 10_000)
	for i := range attempts {
		attempts[i] = typicalAttempt(i, "")
	}
	for i := 0; i < n; i += batchSize {
		tx := db.Begin()
		overlay := kv.NewOverlay(tx)
		for j := i; j < min(n, i+batchSize); j++ {
			w := Writer{Tx: overlay, Now: startTime + mail.Time(i)*1000, CommandID: mail.NewID(uint64(i/batchSize+1), j-i)}
			a := attempts[j%len(attempts)]
			complete(j, &a)
			if err := w.RecordArrival(w.CommandID, &a); err != nil {
				tb.Fatal(err)
			}
			if err := w.RecordEvent(a.Login, w.CommandID, Event{Kind: Delivered, By: "mail.customer.example", Text: "250 2.0.0 Ok: queued as 4F2A"}); err != nil {
				tb.Fatal(err)
			}
			if err := overlay.Apply(); err != nil {
				tb.Fatal(err)
			}
		}
		if err := tx.Commit(); err != nil {
			tb.Fatal(err)
		}
	}
}

// cpuTime returns the CPU time used by this process, including pebble's background work.
func cpuTime(tb testing.TB) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		tb.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func sampleLogin(i int) mail.Login { return mail.Login("customer" + strconv.Itoa(i*7919%1000)) }

// BenchmarkWrite measures what it costs a replica to record one message and its delivery.
func BenchmarkWrite(b *testing.B) {
	measureWrites(b, func(db *kv.Store) { fill(b, db, b.N, sampleLogin) })
}

// BenchmarkHeaderFrom measures what From adds to reading a message's header and recording the message with its subject.
// Each From address differs from the envelope sender, as with a mailing service.
func BenchmarkHeaderFrom(b *testing.B) {
	const received = "Received: from a.example ([192.0.2.1])\r\n\tby b.example with ESMTPS; Fri, 18 Dec 2026 12:00:00 +0000\r\n"
	const rest = "To: info@jansen.example\r\nDate: Fri, 18 Dec 2026 12:00:00 +0000\r\nMIME-Version: 1.0\r\nContent-Type: text/plain\r\n\r\n"
	headers := make([]string, 10_000)
	for i := range headers {
		headers[i] = fmt.Sprintf("%sFrom: Billing <invoices@shop-%.4x.example>\r\nSubject: Invoice %d\r\nMessage-ID: <1@x>\r\n%s",
			strings.Repeat(received, 5), md5.Sum([]byte(strconv.Itoa(i))), i, rest)
	}
	for _, name := range []string{"without", "with"} {
		complete := func(i int, a *Attempt) {
			var subject string
			var from []mail.Address
			if header := strings.NewReader(headers[i%len(headers)]); name == "with" {
				_, subject, from = mimeparse.ReadIdentityAndFrom(header, true)
			} else {
				_, subject = mimeparse.ReadIdentity(header, true)
			}
			a.Login = sampleLogin(i)
			a.Headers = NewHeaders(sampleMessageID(i, a), subject, from)
		}
		b.Run(name, func(b *testing.B) {
			measureWrites(b, func(db *kv.Store) { fillWith(b, db, b.N, complete) })
		})
	}
}

// BenchmarkFingerprint measures what the longest fingerprint adds to recording a message. Fingerprints do not compress.
func BenchmarkFingerprint(b *testing.B) {
	for name, size := range map[string]int{"without": 0, "with": MaxFingerprintBytes} {
		random, fingerprint := rand.NewChaCha8([32]byte{}), make([]byte, size)
		complete := func(i int, a *Attempt) {
			random.Read(fingerprint)
			a.Login = sampleLogin(i)
			a.Headers.MessageID = sampleMessageID(i, a)
			a.Fingerprint = string(fingerprint)
		}
		b.Run(name, func(b *testing.B) {
			measureWrites(b, func(db *kv.Store) { fillWith(b, db, b.N, complete) })
		})
	}
}

// measureWrites reports the CPU time and the disk space per message of write, which records b.N messages.
func measureWrites(b *testing.B, write func(*kv.Store)) {
	db := openOnDisk(b)
	b.ReportAllocs()
	b.ResetTimer()
	before := cpuTime(b)
	write(db)
	b.ReportMetric(float64((cpuTime(b)-before).Nanoseconds())/float64(b.N), "cpu-ns/op")
	b.StopTimer()
	if err := db.Flush(); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(diskUsage(db))/float64(b.N), "disk-B/op")
}

// diskUsage returns the total size of the tables and live blob files.
func diskUsage(db *kv.Store) int64 {
	m := kv.Metrics(db)
	total := m.Total()
	return total.TablesSize + int64(m.BlobFiles.LiveSize)
}

// BenchmarkSearch searches a million messages without finding a match.
func BenchmarkSearch(b *testing.B) {
	const million = 1_000_000
	for name, c := range map[string]struct {
		login func(int) mail.Login
		q     Query
	}{
		"all":                   {sampleLogin, Query{AllAccounts: true, From: NewPattern("nobody@shop.example")}},
		"all/part":              {sampleLogin, Query{AllAccounts: true, To: NewPattern("nobody")}},
		"one of a thousand":     {sampleLogin, Query{Login: sampleLogin(7), From: NewPattern("nobody@shop.example")}},
		"one account":           {func(int) mail.Login { return "jansen" }, Query{Login: "jansen", From: NewPattern("nobody@shop.example")}},
		"one account, by state": {func(int) mail.Login { return "jansen" }, Query{Login: "jansen", State: StateBounced}},
	} {
		b.Run(name, func(b *testing.B) {
			db := openOnDisk(b)
			fill(b, db, million, c.login)
			if err := db.Flush(); err != nil {
				b.Fatal(err)
			}
			before := cpuTime(b)
			for b.Loop() {
				pages := 0
				for cursor := (Cursor{}); ; pages++ {
					p, err := Reader{R: db}.Search(&c.q, cursor, 100)
					if err != nil || len(p.Entries) > 0 {
						b.Fatal(p, err)
					}
					if cursor = p.Next; !p.More {
						break
					}
				}
				if pages < million/maxScanPerPage-1 && c.q.Login != sampleLogin(7) {
					b.Fatal(pages)
				}
			}
			b.ReportMetric(float64((cpuTime(b)-before).Milliseconds())/float64(b.N), "cpu-ms/op")
		})
	}
}
