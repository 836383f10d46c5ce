package kv

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestDeletedValuesAreReclaimedWhereItPays(t *testing.T) {
	const count, size = 200, 4000
	key := func(i int) []byte { return fmt.Appendf(nil, "b/%04d", i) }
	fill := func(put func(k, v []byte) error) (err error) {
		random := rand.NewChaCha8([32]byte{})
		for i := 0; i < count && err == nil; i++ {
			value := make([]byte, size)
			random.Read(value)
			err = put(key(i), value)
		}
		return err
	}
	for _, c := range []struct {
		name     string
		inTables bool
		every    int // one record in this many is deleted
		free     int64
		wantLeft int // records whose space stays in use
		complete bool
	}{
		{"blobs, all", false, 1, math.MaxInt64, 0, true},
		{"blobs, a quarter", false, 4, math.MaxInt64, count / 4 * 3, true},
		{"blobs, a tenth", false, 10, math.MaxInt64, count, true},
		{"blobs, no space", false, 4, 50 * size, count, false},
		{"tables, all", true, 1, 50 * size, 0, true},
		{"tables, a quarter", true, 4, math.MaxInt64, count / 4 * 3, true},
		{"tables, a tenth", true, 10, math.MaxInt64, count, true},
		{"tables, no space", true, 4, 50 * size, count, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := openOn(t, vfs.NewMem(), Options{})
			defer s.Close()
			var err error
			if c.inTables {
				err = s.Replace("scratch", fill)
			} else {
				b := s.Begin()
				err = errors.Join(fill(b.Set), b.Commit(), s.Flush(), s.Compact(t.Context(), firstKey, endKey))
			}
			b := s.Begin()
			for i := 0; i < count; i += c.every {
				err = errors.Join(err, b.Delete(key(i)))
			}
			if err := errors.Join(err, b.Commit(), s.Flush()); err != nil {
				t.Fatal(err)
			}
			never := func() bool { return false }
			compacted, err1 := s.CompactDeleted(t.Context(), Prefix("b/"), c.free, never)
			rewritten, err2 := s.RewriteBlobs(t.Context(), c.free, never)
			if err := errors.Join(err1, err2); err != nil || (compacted && rewritten) != c.complete {
				t.Fatalf("compacted: %t, rewritten: %t, %v", compacted, rewritten, err)
			}
			m := Metrics(s)
			if left := (int(m.BlobFiles.LiveSize) + int(m.Total().TablesSize)) / size; left < c.wantLeft || left > c.wantLeft+count/20 {
				t.Errorf("the space of %d records is in use, want %d", left, c.wantLeft)
			}
			if keys, err := Keys(s, Prefix("b/"), NoLimit); err != nil || len(keys) != count-count/c.every {
				t.Errorf("%d records are left: %v", len(keys), err)
			}
		})
	}
}

func TestABlobFileIsNotRewrittenForeverAfterADrop(t *testing.T) {
	s := openOn(t, vfs.NewMem(), Options{})
	defer s.Close()
	b := s.Begin()
	var err error
	for i := range 2000 {
		err = errors.Join(err, b.Set(fmt.Appendf(nil, "b/%04d", i), make([]byte, MinBlobBytes)))
	}
	if err := errors.Join(err, b.Commit(), s.Flush(), s.Compact(t.Context(), firstKey, endKey), s.Drop(Range{[]byte("b/0100"), endKey})); err != nil {
		t.Fatal(err)
	}
	const maxRewrites = 3
	rewrites := func() int64 { return engineOf(s).db.Metrics().Compact.BlobFileRewriteCount }
	for start := time.Now(); !engineOf(s).blobs.isPaused() && rewrites() <= maxRewrites; time.Sleep(time.Millisecond) {
		if time.Since(start) > time.Minute {
			t.Fatal("pebble does not try to rewrite the file; the workaround may be obsolete")
		}
	}
	time.Sleep(100 * time.Millisecond) // further rewrites would follow at once
	if n := rewrites(); n > maxRewrites {
		t.Errorf("the file was rewritten %d times", n)
	}
}
