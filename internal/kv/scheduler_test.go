package kv

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestACompactionCanBeCancelledWhileItWaitsForAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts := pebbleOptions(Options{FS: vfs.NewMem()}, nil, &blobPolicy{})
		db, err := pebble.Open("state", opts)
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		if err := errors.Join(db.Set([]byte("b"), nil, pebble.NoSync), db.Flush()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		granted, other := opts.Experimental.CompactionScheduler.TrySchedule()
		if !granted {
			t.Fatal("the only compaction slot is taken")
		}

		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error)
		go func() { result <- db.Compact(ctx, []byte("a"), []byte("z"), false) }()
		synctest.Wait()
		cancel()
		if err := <-result; !errors.Is(err, context.Canceled) {
			t.Fatalf("the cancelled compaction returned %v", err)
		}
		other.Done()

		if err := db.Compact(t.Context(), []byte("a"), []byte("z"), false); err != nil {
			t.Fatalf("a later compaction failed: %v", err)
		}
	})
}

func TestACompactionThatFindsDamageIsRepeatedAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := newPopulatedFS(t)
		table := findFile(t, fs, ".sst")
		flipBit(t, fs, table, 100)

		const attempts = 3
		var failures atomic.Int32
		repaired := make(chan struct{})
		opts := pebbleOptions(Options{FS: fs}, nil, &blobPolicy{})
		opts.L0CompactionThreshold = 1
		opts.AddEventListener(pebble.EventListener{CompactionEnd: func(info pebble.CompactionInfo) {
			if info.Err != nil && failures.Add(1) == attempts {
				flipBit(t, fs, table, 100)
				close(repaired)
			}
		}})
		db, err := pebble.Open("db", opts)
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()

		start := time.Now()
		if err := errors.Join(db.Set([]byte("large/0000"), nil, pebble.NoSync), db.Set([]byte("small/1999"), nil, pebble.NoSync), db.Flush()); err != nil {
			t.Fatal(err)
		}
		<-repaired
		if took := time.Since(start); took != (attempts-1)*damagePause {
			t.Errorf("%d attempts took %v", attempts, took)
		}
	})
}
