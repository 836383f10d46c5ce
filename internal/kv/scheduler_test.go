package kv

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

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
