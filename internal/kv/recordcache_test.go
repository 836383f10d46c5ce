package kv

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestRecordCacheDropsAValueThatAWriteOverlapped(t *testing.T) {
	key := []byte("k")
	write := func(c *recordCache, value string, commit func() error) {
		c.update([]batchEntry{{key: "k", value: []byte(value), written: true}}, commit)
	}
	succeed := func() error { return nil }
	readOld := func(c *recordCache, meanwhile func()) {
		c.get(key, func([]byte) ([]byte, error) { meanwhile(); return []byte("old"), nil })
	}
	for _, tc := range []struct {
		name, want string // "stored" is a cache miss
		run        func(c *recordCache)
	}{
		{"read", "old", func(c *recordCache) { readOld(c, func() {}) }},
		{"write during a read", "new", func(c *recordCache) { readOld(c, func() { write(c, "new", succeed) }) }},
		{"write during a write", "stored", func(c *recordCache) {
			write(c, "first", func() error { write(c, "second", succeed); return nil })
		}},
		{"read during a failed write", "stored", func(c *recordCache) {
			write(c, "new", func() error { readOld(c, func() {}); return errors.New("failed") })
		}},
		{"replacement after a read", "stored", func(c *recordCache) { readOld(c, func() {}); c.suspend(); c.resume() }},
		{"replacement during a read", "stored", func(c *recordCache) { readOld(c, func() { c.suspend(); c.resume() }) }},
		{"read during a replacement", "stored", func(c *recordCache) { c.suspend(); readOld(c, func() {}); c.resume() }},
	} {
		c := new(newRecordCache(0))
		tc.run(c)
		if got, _ := c.get(key, func([]byte) ([]byte, error) { return []byte("stored"), nil }); string(got) != tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

// Each batch sets all keys to the same number, so a later read must never return a smaller one.
func TestReadersNeverSeeAnOlderBatch(t *testing.T) {
	s, err := Open("db", Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	const keys, batches = 8, 2000
	key := func(i int) []byte { return fmt.Appendf(nil, "k%d", i%keys) }
	var readers sync.WaitGroup
	defer readers.Wait()
	for range 2 {
		readers.Go(func() {
			for i, newest := 0, uint32(0); i < 50*batches; i++ {
				v, err := s.Get(key(i))
				n := binary.BigEndian.Uint32(append(v, 0, 0, 0, 0))
				if err != nil || n < newest {
					t.Errorf("read batch %d after batch %d, error %v", n, newest, err)
					return
				}
				newest = n
			}
		})
	}
	for n := range uint32(batches) {
		b := s.Begin()
		for i := range keys {
			b.Set(key(i), binary.BigEndian.AppendUint32(nil, n))
		}
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestDropAndReplaceEmptyTheRecordCache(t *testing.T) {
	for name, remove := range map[string]func(*Store) error{
		"Drop": func(s *Store) error { return s.Drop(Prefix("k")) },
		"Replace": func(s *Store) error {
			return s.Replace("tmp", func(put func(k, v []byte) error) error { return put([]byte("a"), nil) })
		},
		"ReplaceAround": func(s *Store) error {
			return s.ReplaceAround("tmp", Prefix("b"), func(r *Replacement) error { return r.Put([]byte("a"), nil) })
		},
	} {
		s, err := Open("db", Options{FS: vfs.NewMem()})
		if err != nil {
			t.Fatal(err)
		}
		b := s.Begin()
		err = errors.Join(b.Set([]byte("k"), []byte("old")), b.Commit(), remove(s))
		if v, readErr := s.Get([]byte("k")); v != nil || err != nil || readErr != nil {
			t.Errorf("%s: the record is %q; errors: %v, %v", name, v, err, readErr)
		}
		s.Close()
	}
}
