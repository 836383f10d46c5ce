package kv

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func loadSparseIndex(s *Store, prefix string) {
	for range readsBeforeLoad {
		s.Get([]byte(prefix))
	}
}

func requireVisible(t *testing.T, r Reader, key string) {
	t.Helper()
	v, getErr := r.Get([]byte(key))
	found, scanErr := Any(r, Prefix(key))
	if err := errors.Join(getErr, scanErr); v == nil || !found || err != nil {
		t.Fatalf("%s: Get returned %q, Scan found it: %v, error: %v", key, v, found, err)
	}
}

func TestSparseIndexAnswersWithoutReadingBlocks(t *testing.T) {
	fs, _, current := newTwoLayerFS(t)
	s := openOn(t, fs, Options{ReadOnly: true})
	defer s.Close()
	loadSparseIndex(s, "k/")
	blockReads := func() int64 { c := Metrics(s).BlockCache; return c.Hits + c.Misses }
	before := blockReads()
	for key := range current {
		v, _ := s.Get([]byte(key + "x"))
		if found, _ := Any(s, Prefix(key+"x")); found || v != nil {
			t.Fatalf("found %sx", key)
		}
	}
	if n := blockReads() - before; n != 0 {
		t.Errorf("read %d blocks for absent records", n)
	}
	for key := range current {
		requireVisible(t, s, key)
	}
}

func TestSparseIndexShowsReplacedRecords(t *testing.T) {
	s := openOn(t, vfs.NewMem(), Options{})
	defer s.Close()
	for key, replace := range map[string]func(key []byte) error{
		"k/whole": func(key []byte) error {
			return s.Replace("tmp", func(put func(k, v []byte) error) error { return put(key, nil) })
		},
		"k/around": func(key []byte) error {
			return s.ReplaceAround("tmp", Prefix("b"), func(r *Replacement) error { return r.Put(key, nil) })
		},
	} {
		loadSparseIndex(s, "k/")
		if err := replace([]byte(key)); err != nil {
			t.Fatal(err)
		}
		for range 2 * readsBeforeLoad {
			requireVisible(t, s, key)
		}
	}
}

func TestSparseIndexHidesNothingBeyondItsLimits(t *testing.T) {
	for format, count := range map[string]int{"k/%d": maxSparseKeys + 10, "%d/k": maxPrefixes + 10} {
		s := openOn(t, vfs.NewMem(), Options{})
		defer s.Close()
		var loader sync.WaitGroup
		defer loader.Wait()
		loader.Go(func() { loadSparseIndex(s, "k/") })
		for i := range count {
			key := fmt.Sprintf(format, i)
			if err := (Direct{s}).Set([]byte(key), nil); err != nil {
				t.Fatal(err)
			}
			requireVisible(t, s, key)
		}
	}
}
