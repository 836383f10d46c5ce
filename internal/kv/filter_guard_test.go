package kv

import (
	"slices"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestDamagedBloomFilterHidesNoRecord(t *testing.T) {
	fs, older, current := newTwoLayerFS(t)
	s := openOn(t, fs, Options{ReadOnly: true})
	runs, release := sortedRuns(s)
	for _, table := range slices.Concat(runs...) {
		r, err := table.open()
		if err != nil {
			t.Fatal(err)
		}
		layout, err := r.reader.Layout()
		if r.close(); err != nil || len(layout.Filter) != 1 {
			t.Fatalf("%s has no filter: %v", table.file, err)
		}
		f, err := fs.OpenReadWrite(table.file, vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		before := s.HasDamagedFilter(table.file)
		f.WriteAt(make([]byte, 20), int64(layout.Filter[0].Offset))
		f.Close()
		if after := s.HasDamagedFilter(table.file); before || !after {
			t.Errorf("HasDamagedFilter returned %v before the damage, and %v after it", before, after)
		}
	}
	release()
	s.Close()

	for _, useSnapshot := range []bool{false, true} {
		var reports atomic.Int32
		s := openOn(t, fs, Options{ReadOnly: true, OnDamage: func(*DamageError) { reports.Add(1) }})
		snapshot, r := s.Snapshot(), Reader(s)
		if useSnapshot {
			r = snapshot
		}
		for key := range older {
			if v, err := r.Get([]byte(key)); err != nil || string(v) != current[key] {
				t.Fatalf("%s: got %d bytes, want %d; error: %v", key, len(v), len(current[key]), err)
			}
		}
		if n := reports.Load(); n != 1 {
			t.Errorf("the damage was reported %d times, want once", n)
		}
		snapshot.Close()
		s.Close()
	}
}
