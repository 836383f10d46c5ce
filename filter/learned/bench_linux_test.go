package learned

import (
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// newLargeFixture builds an on-disk store with a million each of listed recipients, verification results and
// greylist entries.
func newLargeFixture(b *testing.B) (fx *fixture, times map[string][]time.Duration) {
	db, err := kv.Open(b.TempDir(), kv.Options{FS: vfs.Default})
	must(b, err)
	b.Cleanup(func() { must(b, db.Close()) })
	fx, times = &fixture{b, db, monday}, map[string][]time.Duration{}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	timed := func(name string, apply func(kv.Tx) error) {
		start := threadCPUTime(b)
		must(b, fx.update(apply))
		times[name] = append(times[name], threadCPUTime(b)-start)
	}
	for c := range 10 {
		var locals []string
		for i := range MaxListSize {
			locals = append(locals, fmt.Sprintf("first.last%06d", i))
		}
		change := ChangeRecipients{By: "op", Domain: domainOf(c), Replace: true, Add: locals}
		timed("replace a list of 100,000", func(tx kv.Tx) error { _, err := change.Apply(tx, fx.now, loginOf(c)); return err })
	}
	for i := 0; i < 1_000_000; {
		var l Learn
		for ; l.NumObservations() < MaxObservations; i++ {
			c := i % 1000
			l.Recipients = append(l.Recipients, RecipientUpdate{loginOf(c), domainOf(c), fmt.Sprintf("heard%d", i), Verification{Known, fx.now, fx.now, ""}})
			l.Greylist = append(l.Greylist, GreylistUpdate{loginOf(c), SenderKey(fmt.Sprintf("10.%d.%d.0/24", i>>8&255, i>>16&255) + fmt.Sprint(i&255)), GreylistEntry{fx.now, fx.now, 0}})
		}
		timed("learn as much as one command may bring", func(tx kv.Tx) error { return l.Apply(tx, fx.now, ownsAll) })
	}
	must(b, db.Flush())
	must(b, db.Compact(b.Context(), []byte(Prefix), kv.PrefixEnd([]byte(Prefix)))) // reach the steady state
	return fx, times
}

func loginOf(c int) mail.Login   { return mail.Login(fmt.Sprint("customer", c)) }
func domainOf(c int) mail.Domain { return mail.Domain(fmt.Sprint("customer", c, ".example")) }

// threadCPUTime returns this thread's CPU time. It excludes other load on the machine and the database's background
// threads.
func threadCPUTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	must(b, syscall.Getrusage(1, &u)) // RUSAGE_THREAD
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// measureCPU starts measuring and returns a function that reports the CPU time per iteration.
func measureCPU(b *testing.B) func() {
	runtime.LockOSThread()
	before := threadCPUTime(b)
	return func() {
		b.ReportMetric(float64(threadCPUTime(b)-before)/float64(b.N), "cpu-ns/op")
		runtime.UnlockOSThread()
	}
}

func logTimings(b *testing.B, times map[string][]time.Duration) {
	for name, durations := range times {
		slices.Sort(durations)
		b.Logf("%s: median %v, longest %v", name, durations[len(durations)/2], durations[len(durations)-1])
	}
}

// BenchmarkMillion has a slow setup, so it runs only if BSMTPD_BENCH is set.
func BenchmarkMillion(b *testing.B) {
	if os.Getenv("BSMTPD_BENCH") == "" {
		b.Skip("set BSMTPD_BENCH=1: it writes some hundred megabytes first")
	}
	fx, times := newLargeFixture(b)
	rng, reader := rand.New(rand.NewPCG(1, 1)), fx.reader()
	b.Run("listed", func(b *testing.B) {
		defer measureCPU(b)()
		for b.Loop() {
			c := rng.IntN(10)
			r, err := reader.Recipient(loginOf(c), mail.Address(fmt.Sprintf("first.last%06d@%s", rng.IntN(MaxListSize), domainOf(c))), fx.now)
			if err != nil || !r.Listed {
				b.Fatal(r, err)
			}
		}
	})
	b.Run("heard", func(b *testing.B) {
		defer measureCPU(b)()
		for b.Loop() {
			i := rng.IntN(1_000_000)
			r, err := reader.Recipient(loginOf(i%1000), mail.Address(fmt.Sprintf("heard%d@%s", i, domainOf(i%1000))), fx.now)
			if err != nil || r.Status() != Known {
				b.Fatal(r, err)
			}
		}
	})
	b.Run("unknown", func(b *testing.B) {
		defer measureCPU(b)()
		for b.Loop() {
			c := rng.IntN(10)
			if r, err := reader.Recipient(loginOf(c), mail.Address(fmt.Sprintf("nobody%d@%s", rng.IntN(MaxListSize), domainOf(c))), fx.now); err != nil || r.Status() != Unverified {
				b.Fatal(r, err)
			}
		}
	})
	b.Run("greylist", func(b *testing.B) {
		defer measureCPU(b)()
		for b.Loop() {
			i := rng.IntN(1_000_000)
			m, err := reader.GreylistEntry(loginOf(i%1000), SenderKey(fmt.Sprintf("10.%d.%d.0/24", i>>8&255, i>>16&255)+fmt.Sprint(i&255)), fx.now)
			if err != nil || m.FirstSeen == 0 {
				b.Fatal(m, err)
			}
		}
	})
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	fx.advance(GreylistRetryWindow)
	for after := []byte(nil); ; {
		start := threadCPUTime(b)
		expired, last, err := reader.ExpiredKeys(after, fx.now, 20_000)
		must(b, err)
		if len(expired) == 0 {
			times["scan 20,000 records"] = append(times["scan 20,000 records"], threadCPUTime(b)-start)
		} else {
			start := threadCPUTime(b)
			must(b, fx.update(func(tx kv.Tx) error { _, err := Expire{Keys: expired}.Apply(tx, fx.now); return err }))
			times["expire 1,000 rows"] = append(times["expire 1,000 rows"], threadCPUTime(b)-start)
		}
		if after = last; last == nil {
			break
		}
	}
	s, err := reader.Sizes()
	must(b, err)
	b.Logf("left: %+v; the database has %d MB", s, kv.Metrics(fx.db).DiskSpaceUsage()>>20)
	logTimings(b, times)
}

func BenchmarkTokenCache(b *testing.B) {
	fx := newFixture(b)
	var features []uint64
	for range MaxSharedTokens * 9 / 10 / MaxTokenBatch {
		tokens := make([]uint64, MaxTokenBatch)
		for i := range tokens {
			tokens[i] = rand.Uint64()
		}
		features = append(features, tokens...)
		fx.learn(Learn{Samples: []Sample{{Tokens: tokens, Spam: true}}})
	}
	var c TokenCache
	start := time.Now()
	must(b, c.Sync(fx.reader(), ""))
	b.Logf("a copy of %d words is made in %v and takes %d MB", len(features), time.Since(start), c.Bytes()>>20)
	defer measureCPU(b)()
	for b.Loop() {
		from := rand.IntN(len(features) - 400)
		for i, f := range features[from : from+400] {
			if i%2 == 0 {
				f++ // an unknown token
			}
			if spam, _ := c.Count(f); spam != uint32(i%2) {
				b.Fatal(f, spam)
			}
		}
	}
}
