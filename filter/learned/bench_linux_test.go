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

// million is a memory on disk, in which a provider's customers list a million recipients, their
// servers were heard about a million, and a million senders are known.
func million(b *testing.B) (w *world, times map[string][]time.Duration) {
	db, err := kv.Open(b.TempDir(), kv.Options{FS: vfs.Default})
	must(b, err)
	b.Cleanup(func() { must(b, db.Close()) })
	w, times = &world{b, db, monday}, map[string][]time.Duration{}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	timed := func(what string, apply func(kv.Tx) error) {
		began := used(b)
		must(b, w.change(apply))
		times[what] = append(times[what], used(b)-began)
	}
	for c := range 10 {
		var locals []string
		for i := range MaxList {
			locals = append(locals, fmt.Sprintf("first.last%06d", i))
		}
		change := Change{By: "op", Domain: domainOf(c), Replace: true, Add: locals}
		timed("replace a list of 100,000", func(tx kv.Tx) error { _, err := change.Apply(tx, w.now, loginOf(c)); return err })
	}
	for i := 0; i < 1_000_000; {
		var l Learn
		for ; l.Notes() < MaxNotes; i++ {
			c := i % 1000
			l.Addresses = append(l.Addresses, Address{loginOf(c), domainOf(c), fmt.Sprintf("heard%d", i), Heard{Known, w.now, w.now, ""}})
			l.Attempts = append(l.Attempts, Attempt{loginOf(c), Who(fmt.Sprintf("10.%d.%d.0/24", i>>8&255, i>>16&255) + fmt.Sprint(i&255)), Met{w.now, w.now, 0}})
		}
		timed("learn as much as one command may bring", func(tx kv.Tx) error { return l.Apply(tx, w.now, all) })
	}
	must(b, db.Flush())
	must(b, db.Compact(b.Context(), []byte(Prefix), kv.PrefixEnd([]byte(Prefix)))) // as it is after a while
	return w, times
}

func loginOf(c int) mail.Login   { return mail.Login(fmt.Sprint("customer", c)) }
func domainOf(c int) mail.Domain { return mail.Domain(fmt.Sprint("customer", c, ".example")) }

// used is the processor time of this thread: a busy machine says little by the clock, and what
// the database does beside is done by others.
func used(b *testing.B) time.Duration {
	var u syscall.Rusage
	must(b, syscall.Getrusage(1, &u)) // RUSAGE_THREAD
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// cpu tells the processor time of each turn.
func cpu(b *testing.B) func() {
	runtime.LockOSThread()
	before := used(b)
	return func() {
		b.ReportMetric(float64(used(b)-before)/float64(b.N), "cpu-ns/op")
		runtime.UnlockOSThread()
	}
}

func report(b *testing.B, times map[string][]time.Duration) {
	for what, all := range times {
		slices.Sort(all)
		b.Logf("%s: median %v, longest %v", what, all[len(all)/2], all[len(all)-1])
	}
}

// BenchmarkMillion is slow to begin, so it runs only where it is asked for.
func BenchmarkMillion(b *testing.B) {
	if os.Getenv("BSMTPD_BENCH") == "" {
		b.Skip("set BSMTPD_BENCH=1: it writes some hundred megabytes first")
	}
	w, times := million(b)
	rng, rows := rand.New(rand.NewPCG(1, 1)), w.rows()
	b.Run("listed", func(b *testing.B) {
		defer cpu(b)()
		for b.Loop() {
			c := rng.IntN(10)
			r, err := rows.Recipient(loginOf(c), mail.Address(fmt.Sprintf("first.last%06d@%s", rng.IntN(MaxList), domainOf(c))), w.now)
			if err != nil || !r.Listed {
				b.Fatal(r, err)
			}
		}
	})
	b.Run("heard", func(b *testing.B) {
		defer cpu(b)()
		for b.Loop() {
			i := rng.IntN(1_000_000)
			r, err := rows.Recipient(loginOf(i%1000), mail.Address(fmt.Sprintf("heard%d@%s", i, domainOf(i%1000))), w.now)
			if err != nil || r.Standing() != Known {
				b.Fatal(r, err)
			}
		}
	})
	b.Run("unknown", func(b *testing.B) {
		defer cpu(b)()
		for b.Loop() {
			c := rng.IntN(10)
			if r, err := rows.Recipient(loginOf(c), mail.Address(fmt.Sprintf("nobody%d@%s", rng.IntN(MaxList), domainOf(c))), w.now); err != nil || r.Standing() != Unasked {
				b.Fatal(r, err)
			}
		}
	})
	b.Run("greylist", func(b *testing.B) {
		defer cpu(b)()
		for b.Loop() {
			i := rng.IntN(1_000_000)
			m, err := rows.Met(loginOf(i%1000), Who(fmt.Sprintf("10.%d.%d.0/24", i>>8&255, i>>16&255)+fmt.Sprint(i&255)), w.now)
			if err != nil || m.First == 0 {
				b.Fatal(m, err)
			}
		}
	})
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	w.pass(GreylistRetry)
	for after := []byte(nil); ; {
		began := used(b)
		due, last, err := rows.Due(after, w.now, 20_000)
		must(b, err)
		if len(due) == 0 {
			times["look at 20,000 rows"] = append(times["look at 20,000 rows"], used(b)-began)
		} else {
			began := used(b)
			must(b, w.change(func(tx kv.Tx) error { _, err := Expire{Keys: due}.Apply(tx, w.now); return err }))
			times["expire 1,000 rows"] = append(times["expire 1,000 rows"], used(b)-began)
		}
		if after = last; last == nil {
			break
		}
	}
	s, err := rows.Sizes()
	must(b, err)
	b.Logf("left: %+v; the database has %d MB", s, w.db.Metrics().DiskSpaceUsage()>>20)
	report(b, times)
}

func BenchmarkWords(b *testing.B) {
	w := newWorld(b)
	var features []uint64
	for range MaxWordsShared * 9 / 10 / MaxLesson {
		marks := make([]uint64, MaxLesson)
		for i := range marks {
			marks[i] = rand.Uint64()
		}
		features = append(features, marks...)
		w.learn(Learn{Taught: []Taught{{Marks: marks, Spam: true}}})
	}
	var c Words
	began := time.Now()
	must(b, c.Follow(w.rows(), ""))
	b.Logf("a copy of %d words is made in %v and takes %d MB", len(features), time.Since(began), c.Bytes()>>20)
	defer cpu(b)()
	for b.Loop() {
		from := rand.IntN(len(features) - 400)
		for i, f := range features[from : from+400] {
			if i%2 == 0 {
				f++ // nobody knows it
			}
			if spam, _ := c.Count(f); spam != uint32(i%2) {
				b.Fatal(f, spam)
			}
		}
	}
}
