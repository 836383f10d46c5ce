package kv

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"bsmtpd/test/crashfs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

var keptRange = Prefix("k/")

func openAround(t *testing.T, fs vfs.FS, readOnly bool) *Store {
	t.Helper()
	s, err := Open("db", Options{FS: fs, Logger: quietLogger{}, CacheBytes: 1 << 20, MemTableBytes: 1 << 20, ReadOnly: readOnly,
		Splits: [][]byte{keptRange.From, keptRange.To, []byte("y")}})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// records is a model of a store's contents.
type records map[string]string

// randomRecords returns n records with incompressible values under each prefix, numbered in steps of step.
func randomRecords(seed uint64, n, step, size int, prefixes ...string) records {
	rng := rand.NewChaCha8([32]byte{byte(seed)})
	out := records{}
	for _, prefix := range prefixes {
		for i := range n {
			value := make([]byte, size)
			rng.Read(value)
			out[fmt.Sprintf("%s%05d", prefix, i*step)] = string(value)
		}
	}
	return out
}

func (m records) write(t *testing.T, s *Store) {
	t.Helper()
	b := s.Begin()
	for key, value := range m {
		b.Set([]byte(key), []byte(value))
	}
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
}

// fill is the argument of ReplaceAround. An empty value deletes the record.
func (m records) fill(r *Replacement) (err error) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if m[key] == "" {
			err = errors.Join(err, r.Delete([]byte(key)))
		} else {
			err = errors.Join(err, r.Put([]byte(key), []byte(m[key])))
		}
	}
	return err
}

// replacedBy returns the expected result of ReplaceAround.
func (m records) replacedBy(changes records) records {
	out := maps.Clone(m)
	maps.DeleteFunc(out, func(key, _ string) bool { return !keptRange.Contains([]byte(key)) })
	maps.Copy(out, changes)
	maps.DeleteFunc(out, func(_, value string) bool { return value == "" })
	return out
}

func readRecords(t *testing.T, r Reader) records {
	t.Helper()
	out := records{}
	if err := Each(r, Range{firstKey, endKey}, func(k, v []byte) error { out[string(k)] = string(v); return nil }); err != nil {
		t.Error(err)
	}
	return out
}

// stateFiles returns the total size of the database files with a suffix, and their names.
func stateFiles(t *testing.T, fs vfs.FS, suffix string) (size int64, names []string) {
	t.Helper()
	all, err := fs.List("db")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range all {
		if info, err := fs.Stat("db/" + name); err == nil && strings.HasSuffix(name, suffix) {
			size, names = size+info.Size(), append(names, name)
		}
	}
	slices.Sort(names)
	return size, names
}

// noBlobsFS fails the test when a blob file is opened or created.
type noBlobsFS struct {
	vfs.FS
	t       *testing.T
	enabled atomic.Bool
}

func (f *noBlobsFS) check(name string) {
	if f.enabled.Load() && strings.HasSuffix(name, ".blob") {
		f.t.Errorf("%s was accessed", name)
	}
}

func (f *noBlobsFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	f.check(name)
	return f.FS.Open(name, o...)
}

func (f *noBlobsFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f.check(name)
	return f.FS.Create(name, c)
}

func TestReplaceAroundKeepsValuesInPlaceAndFreesTheRest(t *testing.T) {
	for name, prefixes := range map[string][]string{"both sides": {"a/", "x/", "z/"}, "nothing above": {"a/"}, "nothing at all": nil} {
		t.Run(name, func(t *testing.T) {
			fs := &noBlobsFS{FS: vfs.NewMem(), t: t}
			s := openAround(t, fs, false)
			old := randomRecords(1, 500, 2, 200, "a/", "x/", "z/")
			maps.Copy(old, randomRecords(2, 50, 2, 4000, "k/"))
			old.write(t, s)
			if err := s.Flush(); err != nil {
				t.Fatal(err)
			}
			changes := randomRecords(3, 10, 3, 20, prefixes...)
			if prefixes != nil {
				maps.Copy(changes, records{"k/00001": "added", "k/00002": "", "k/00004": "overwritten"})
			}
			fs.enabled.Store(true)
			if err := s.ReplaceAround("tables", keptRange, changes.fill); err != nil {
				t.Fatal(err)
			}
			if err := s.Compact(t.Context(), keptRange.From, keptRange.To); err != nil {
				t.Fatal(err)
			}
			fs.enabled.Store(false)
			if got := readRecords(t, s); !maps.Equal(got, old.replacedBy(changes)) {
				t.Errorf("wrong records: %q", slices.Sorted(maps.Keys(got)))
			}
			if err := errors.Join(s.CheckFiles(), s.Close()); err != nil {
				t.Fatal(err)
			}
			if size, names := stateFiles(t, fs, ".sst"); size > 20_000 {
				t.Errorf("the tables %v still have %d bytes", names, size)
			}
		})
	}
}

func TestFailedReplaceAroundKeepsRecords(t *testing.T) {
	s := openAround(t, vfs.NewMem(), false)
	defer s.Close()
	old := randomRecords(1, 5, 1, 10, "a/", "k/", "z/")
	old.write(t, s)
	for want, fill := range map[string]func(*Replacement) error{
		"outside the kept range": records{"a/1": "x", "z/1": ""}.fill,
		"does not sort after":    func(r *Replacement) error { return errors.Join(records{"z/1": "x"}.fill(r), r.Put([]byte("k/1"), nil)) },
	} {
		if err := s.ReplaceAround("tables", keptRange, fill); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if !maps.Equal(readRecords(t, s), old) {
			t.Errorf("%s: the records have changed", want)
		}
	}
}

func TestReplaceAroundDropsDamagedTables(t *testing.T) {
	fs := vfs.NewMem()
	s := openAround(t, fs, false)
	old := randomRecords(1, 500, 2, 200, "a/", "k/", "x/", "z/")
	old.write(t, s)
	if err := s.Flush(); err != nil {
		t.Fatal(err)
	}
	runs, release := sortedRuns(s)
	for _, table := range slices.Concat(runs...) {
		if table.keys.Overlaps(keptRange) {
			continue
		}
		f, err := fs.OpenReadWrite(table.file, vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		f.WriteAt(bytes.Repeat([]byte{0xff}, 100_000), 0) // all data blocks but the last few
		f.Close()
	}
	release()
	if _, err := engineOf(s).live.get([]byte("z/00000")); !IsDamage(err) { // Get would find it in the record cache
		t.Fatalf("no damage: %v", err)
	}
	changes := randomRecords(2, 10, 3, 20, "a/", "x/", "z/")
	if err := s.ReplaceAround("tables", keptRange, changes.fill); err != nil {
		t.Fatal(err)
	}
	if !maps.Equal(readRecords(t, s), old.replacedBy(changes)) {
		t.Error("wrong records")
	}
	if err := errors.Join(s.CheckFiles(), s.Close()); err != nil {
		t.Error(err)
	}
}

// A crash at any point leaves the old records or the new ones, for Salvage too, which reads the tables directly.
func TestPowerCutDuringReplaceAround(t *testing.T) {
	// Background compactions shift the operation numbers, so a pass can miss the moment between the two steps.
	for range 30 {
		if cutPowerDuringReplaceAround(t) > 0 {
			return
		}
	}
	t.Error("no crash has left a range tombstone")
}

// cutPowerDuringReplaceAround tries a crash at each operation, and returns how many came between the two steps.
func cutPowerDuringReplaceAround(t *testing.T) (hidden int) {
	flushed, unflushed := randomRecords(1, 10, 2, 1500, "a/", "k/", "x/", "z/"), records{"k/00003": "in the memtable"}
	old := maps.Clone(flushed)
	maps.Copy(old, unflushed)
	changes := records{"a/00001": "new", "k/00001": "new", "k/00002": "", "x/00002": "new", "z/00001": "new"}
	for cut, done := int64(1), false; !done; cut++ {
		disk := crashfs.New()
		var crashed atomic.Pointer[crashfs.FS]
		crash := func() {
			crashed.Store(disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(uint64(cut), 1))}))
		}
		counting := &countingFS{FS: disk, onTrigger: crash}
		s := openAround(t, counting, false)
		flushed.write(t, s)
		if err := s.Flush(); err != nil {
			t.Fatal(err)
		}
		unflushed.write(t, s)
		counting.triggerAfter(cut)
		if err := s.ReplaceAround("tables", keptRange, changes.fill); err != nil {
			t.Fatal(err)
		}
		counting.cancelTrigger()
		if done = crashed.Load() == nil; done {
			crash()
		}
		s.Close()

		s = openAround(t, crashed.Load(), true)
		got, salvaged := readRecords(t, s), records{}
		if !maps.Equal(got, old.replacedBy(changes)) && (done || !maps.Equal(got, old) && !maps.Equal(got, flushed)) {
			t.Errorf("cut %d: neither the old records nor the new ones: %q", cut, slices.Sorted(maps.Keys(got)))
		}
		err := s.Salvage(nil, func(k, v []byte) error { salvaged[string(k)] = string(v); return nil }, nil)
		if err != nil || !maps.Equal(salvaged, got) {
			t.Errorf("cut %d: salvaged %q, %v", cut, slices.Sorted(maps.Keys(salvaged)), err)
		}
		runs, release := sortedRuns(s)
		tombstones, _ := tombstonesOf(slices.Concat(runs...), nil)
		release()
		s.Close()
		if len(tombstones) == 0 {
			continue
		}
		hidden++
		s = openAround(t, crashed.Load(), false)
		again := records{"a/00005": "newer", "z/00005": "newer"}
		if err := errors.Join(s.Drop(Prefix("z/")), s.ReplaceAround("tables", keptRange, again.fill)); err != nil || !maps.Equal(readRecords(t, s), got.replacedBy(again)) {
			t.Errorf("cut %d: wrong records after another replacement, %v", cut, err)
		}
		s.Close()
	}
	return hidden
}

func TestReadersSeeOneStateDuringReplaceAround(t *testing.T) {
	s := openAround(t, vfs.NewMem(), false)
	defer s.Close()
	version := func(n int) records {
		return records{"a/1": fmt.Sprint(n), "k/1": fmt.Sprint(n), fmt.Sprint("z/", n): fmt.Sprint(n)}
	}
	version(0).write(t, s)
	var stop atomic.Bool
	var reader sync.WaitGroup
	reader.Go(func() {
		for !stop.Load() {
			got := readRecords(t, s)
			if n := got["a/1"]; len(got) != 3 || got["k/1"] != n || got["z/"+n] != n {
				t.Errorf("a mixed state: %v", got)
				return
			}
		}
	})
	for n := 1; n <= 30; n++ {
		if err := s.ReplaceAround("tables", keptRange, version(n).fill); err != nil {
			t.Error(err)
		}
	}
	stop.Store(true)
	reader.Wait()
}
