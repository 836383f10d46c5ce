package kv

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Opening the database writes a new manifest. After a power failure at any point, the database must open with its
// records, whichever unsynced directory entries survive.
func TestAPowerCutDuringAStart(t *testing.T) {
	tier.LongUnderRace(t)
	disk := crashfs.New()
	small := Options{Logger: quietLogger{}, CacheBytes: 1 << 20, MemTableBytes: 1 << 18}
	open := func(fs vfs.FS) *Store {
		o := small
		o.FS = fs
		s, err := Open("db", o)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s := open(disk)
	writeOldRecords(t, s, 10)
	if err := s.Flush(); err != nil {
		t.Fatal(err)
	}
	want := fmt.Sprint(dumpRecords(t, s))
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	for cut, done := int64(1), false; !done; cut++ {
		for seed := range uint64(20) {
			run := disk.CrashClone(vfs.CrashCloneCfg{})
			var crashed atomic.Pointer[crashfs.FS]
			counting := &countingFS{FS: run, onTrigger: func() {
				crashed.Store(run.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(uint64(cut), seed))}))
			}}
			counting.triggerAfter(cut)
			s := open(counting)
			b := s.Begin()
			b.Set([]byte("k0002"), []byte("more"))
			if err := b.Commit(); err != nil {
				t.Fatal(err)
			}
			if err := s.Flush(); err != nil {
				t.Fatal(err)
			}
			counting.cancelTrigger()
			updated := fmt.Sprint(dumpRecords(t, s))
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			if done = crashed.Load() == nil; done {
				break
			}
			o := small
			o.FS, o.MustExist = crashed.Load(), true
			s, err := Open("db", o)
			if err != nil {
				t.Fatalf("cut at change %d: %v", cut, err)
			}
			if got := fmt.Sprint(dumpRecords(t, s)); got != want && got != updated {
				t.Errorf("cut at change %d: neither the old rows nor the new ones", cut)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}
