package kv

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// newTwoLayerFS makes a database in which a newer table overwrites and deletes records of an older one.
func newTwoLayerFS(t *testing.T) (fs *crashfs.FS, older, current map[string]string) {
	t.Helper()
	fs, current = crashfs.New(), map[string]string{}
	s := openOn(t, fs, Options{})
	defer s.Close()
	random := rand.NewChaCha8([32]byte{})
	for _, step := range []int{1, 2} {
		older = maps.Clone(current)
		b := s.Begin()
		for i := 0; i < 400; i += step {
			key, value := fmt.Sprintf("k/%04d", i), make([]byte, 100)
			if i%50 < 3 {
				value = make([]byte, 5000) // goes to a blob file
			}
			random.Read(value)
			if step == 2 && i%20 == 0 {
				delete(current, key)
				b.Delete([]byte(key))
			} else {
				current[key] = string(value)
				b.Set([]byte(key), value)
			}
		}
		if err := errors.Join(b.Commit(), s.Flush()); err != nil {
			t.Fatal(err)
		}
	}
	return fs, older, current
}

func openOn(t *testing.T, fs vfs.FS, o Options) *Store {
	t.Helper()
	o.FS, o.CacheBytes, o.MemTableBytes, o.Logger = fs, 1<<20, 1<<20, testLogger{t}
	s, err := Open("db", o)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

type testLogger struct{ *testing.T }

func (testLogger) Infof(string, ...any)  {}
func (testLogger) Errorf(string, ...any) {}

// forEachBitFlip calls check with copies of fs that have one or two bits flipped in one file. The offsets cover all
// parts of every table and blob file.
func forEachBitFlip(t *testing.T, fs *crashfs.FS, check func(t *testing.T, fs vfs.FS)) {
	names, _ := fs.List("db")
	for _, name := range names {
		if ext := path.Ext(name); ext != ".sst" && ext != ".blob" {
			continue
		}
		name = "db/" + name
		info, _ := fs.Stat(name)
		size := info.Size()
		for _, offsets := range [][]int64{{10}, {size / 2}, {size / 4, size * 3 / 4}, {size - 1500}, {size - 1000}, {size - 800}, {size - 2}} {
			t.Run(fmt.Sprint(name, offsets), func(t *testing.T) {
				damaged := fs.CrashClone(vfs.CrashCloneCfg{})
				for _, offset := range offsets {
					flipBit(t, damaged, name, offset)
				}
				check(t, damaged)
			})
		}
	}
}

func TestDroppingDamageKeepsTheRestAndRevivesNothing(t *testing.T) {
	tier.LongUnderRace(t)
	fs, _, current := newTwoLayerFS(t)
	forEachBitFlip(t, fs, func(t *testing.T, fs vfs.FS) {
		s := openOn(t, fs, Options{})
		defer s.Close()
		var dropped Gaps
		got := map[string]string{}
		for {
			clear(got)
			err := Each(s, Prefix("k/"), func(k, v []byte) error { got[string(k)] = string(v); return nil })
			if err == nil {
				break
			}
			d, ok := errors.AsType[*DamageError](err)
			if !ok {
				t.Fatal(err)
			}
			gaps, err := s.Locate(d)
			if err != nil || len(gaps) == 0 {
				t.Fatalf("%v is not located: %v", d, err)
			}
			for _, gap := range gaps {
				if err := s.Drop(gap.Range); err != nil {
					t.Fatal(err)
				}
			}
			dropped = append(dropped, gaps...)
		}
		want := maps.Clone(current)
		maps.DeleteFunc(want, func(k, _ string) bool { return dropped.Contains([]byte(k)) })
		if !maps.Equal(got, want) {
			t.Errorf("%d records are left, want %d; dropped %q", len(got), len(want), dropped)
		}
		if err := errors.Join(s.CheckFiles(), s.Compact(t.Context(), firstKey, endKey)); err != nil {
			t.Errorf("the damage is still in use: %v", err)
		}
	})
}

func TestDropRefusesARangeThatEndsInADamagedBlock(t *testing.T) {
	fs := newPopulatedFS(t)
	flipBit(t, fs, findFile(t, fs, ".sst"), 10_000)
	s := openOn(t, fs, Options{})
	defer s.Close()
	gaps, err := s.Locate(&DamageError{File: findFile(t, fs, ".sst")})
	if err != nil || len(gaps) != 1 {
		t.Fatal(gaps, err)
	}
	if err := s.Drop(Range{firstKey, successor(gaps[0].From)}); !IsDamage(err) {
		t.Errorf("got %v", err)
	}
	if v, err := s.Get([]byte("small/1999")); v == nil {
		t.Errorf("a record outside the range is gone: %v", err)
	}
}

func TestSalvageReadsEverythingOutsideTheGaps(t *testing.T) {
	fs, older, current := newTwoLayerFS(t)
	maxGaps := 0
	forEachBitFlip(t, fs, func(t *testing.T, fs vfs.FS) {
		s := openOn(t, fs, Options{ReadOnly: true})
		defer s.Close()
		gaps, err := s.Gaps()
		got, lost := map[string]string{}, []string{}
		err = errors.Join(err, s.Salvage(gaps, func(k, v []byte) error { got[string(k)] = string(v); return nil },
			func(k []byte) { lost = append(lost, string(k)) }))
		if err != nil {
			t.Fatal(err)
		}
		maxGaps = max(maxGaps, len(gaps))
		for key := range older {
			switch {
			case got[key] == current[key], slices.Contains(lost, key):
			case !gaps.Contains([]byte(key)):
				t.Errorf("%s is wrong, and outside the gaps %q", key, gaps)
			case got[key] != "" && got[key] != older[key]:
				t.Errorf("%s has a value that it never had", key)
			}
		}
	})
	if maxGaps != 2 {
		t.Errorf("two damaged blocks make %d gaps: the records between them are not read", maxGaps)
	}
}

func TestNoFileSpansASplit(t *testing.T) {
	s := openOn(t, vfs.NewMem(), Options{Splits: [][]byte{[]byte("b"), []byte("c")}})
	defer s.Close()
	fill := func(put func(key, value []byte) error) (err error) {
		for key := range strings.FieldsSeq("a1 a2 b b2 c1 d1") {
			err = errors.Join(err, put([]byte(key), nil))
		}
		return err
	}
	check := func(op string, err error) {
		var firstKeys []string
		runs, release := sortedRuns(s)
		defer release()
		for _, table := range slices.Concat(runs...) {
			firstKeys = append(firstKeys, string(table.keys.From))
		}
		if slices.Sort(firstKeys); err != nil || !slices.Equal(firstKeys, []string{"a1", "b", "c1"}) {
			t.Errorf("after %s the files begin with %q: %v", op, firstKeys, err)
		}
	}
	check("a flush", errors.Join(fill(Direct{s}.Set), s.Flush()))
	check("Replace", s.Replace("scratch", fill))
}
