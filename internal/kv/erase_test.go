package kv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// filesOf returns the contents of all files of a store. Random values appear in them as they are.
func filesOf(s *Store) (all []byte) {
	synctest.Wait() // obsolete files are deleted in the background
	names, _ := s.fs.List(s.dir)
	for _, name := range slices.Sorted(slices.Values(names)) {
		if strings.HasPrefix(name, "MANIFEST") { // it has only keys, and grows with every flush
			continue
		}
		if f, err := s.fs.Open(s.fs.PathJoin(s.dir, name)); err == nil {
			all = append(all, must(io.ReadAll(f))...)
			f.Close()
		}
	}
	return all
}

const eraseRecords, victim = 200, 199

func eraseKey(i int) []byte { return fmt.Appendf(nil, "b/%04d", i) }

func compactAll(s *Store) error {
	return errors.Join(s.Flush(), s.Compact(context.Background(), firstKey, endKey))
}

func TestEraseLeavesNoObsoleteValueInTheFiles(t *testing.T) {
	remove := func(s *Store) error { return Direct{s}.Delete(eraseKey(victim)) }
	overwrite := func(s *Store) error { return Direct{s}.Set(eraseKey(victim), nil) }
	duringSnapshot := func(change func(*Store) error) func(*Store) error {
		return func(s *Store) error {
			defer s.Snapshot().Close()
			if complete, _ := s.Erase(context.Background(), math.MaxInt64, func() bool { return false }); complete {
				return errors.New("erasing is reported as complete while a snapshot is open")
			}
			return errors.Join(change(s), compactAll(s))
		}
	}
	for name, change := range map[string]func(*Store) error{
		"deleted":                       remove,
		"overwritten":                   overwrite,
		"deleted during a snapshot":     duringSnapshot(remove),
		"overwritten during a snapshot": duringSnapshot(overwrite),
		"dropped":                       func(s *Store) error { return s.Drop(Range{eraseKey(victim), endKey}) },
	} {
		for _, size := range []int{100, MinBlobBytes} {
			t.Run(fmt.Sprint(name, " ", size), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { checkErase(t, size, change) })
			})
		}
	}
}

// checkErase fills a store with values of a size, lets change make the last one obsolete, and erases it.
func checkErase(t *testing.T, size int, change func(*Store) error) {
	s := openOn(t, vfs.NewMem(), Options{})
	defer s.Close()
	data := make([]byte, eraseRecords*size)
	rand.NewChaCha8([32]byte{}).Read(data)
	values := slices.Collect(slices.Chunk(data, size))
	var err error
	for i, v := range values {
		err = errors.Join(err, Direct{s}.Set(eraseKey(i), v))
	}
	if err := errors.Join(err, compactAll(s), change(s)); err != nil || !bytes.Contains(filesOf(s), values[victim]) {
		t.Fatalf("the value is not in the files to begin with: %v", err)
	}
	erase := func(freeBytes int64) bool {
		return must(s.Erase(t.Context(), freeBytes, func() bool { return false }))
	}
	if erase(10*int64(size)) || !erase(math.MaxInt64) {
		t.Fatal("erasing must finish if, and only if, there is disk space")
	}
	files := filesOf(s)
	if bytes.Contains(files, values[victim]) {
		t.Error("the value is still in the files")
	}
	for i, v := range values[:victim] {
		if !bytes.Equal(must(s.Get(eraseKey(i))), v) {
			t.Fatalf("record %d is lost", i)
		}
	}
	if !erase(math.MaxInt64) || !bytes.Equal(filesOf(s), files) {
		t.Error("files are rewritten although nothing is left to erase")
	}
}
