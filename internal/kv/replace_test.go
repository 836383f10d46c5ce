package kv

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"bsmtpd/test/crashfs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// dumpRecords returns a short description of every record.
func dumpRecords(t *testing.T, r Reader) []string {
	t.Helper()
	var err error
	var out []string
	for k, v := range r.Scan(firstKey, endKey, &err) {
		out = append(out, fmt.Sprintf("%s=%d%.1s", k, len(v), v))
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// writeOldRecords writes the records to be replaced, in three batches with growing values. The first two are
// flushed, and the last stays in the memtable.
func writeOldRecords(t *testing.T, s *Store, n int) {
	t.Helper()
	for part := range 3 {
		b := s.Begin()
		for i := range n {
			b.Set(fmt.Appendf(nil, "k%04d", i*3+part), bytes.Repeat([]byte("o"), 10+part*900))
		}
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		if part < 2 {
			if err := s.Flush(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func fillNew(put func(k, v []byte) error) error { return fillN(500)(put) }

func fillN(n int) func(put func(k, v []byte) error) error {
	return func(put func(k, v []byte) error) error {
		for i := range n {
			if err := put(fmt.Appendf(nil, "k%04d", i*2), bytes.Repeat([]byte("n"), i*7)); err != nil {
				return err
			}
		}
		return nil
	}
}

func TestReplaceSwapsAllRecords(t *testing.T) {
	fs := vfs.NewMem()
	s, err := Open("db", Options{FS: fs, Logger: quietLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	writeOldRecords(t, s, 300)
	if err := s.Replace("tables", fillNew); err != nil {
		t.Fatal(err)
	}
	got := dumpRecords(t, s)
	if len(got) != 500 || got[0] != "k0000=0" || got[499] != "k0998=3493n" {
		t.Errorf("%d rows, from %s to %s", len(got), got[0], got[len(got)-1])
	}
	b := s.Begin()
	b.Set([]byte("k0001"), []byte("later"))
	b.Delete([]byte("k0998"))
	if err := errors.Join(b.Commit(), s.Flush(), s.CheckFiles()); err != nil {
		t.Fatal(err)
	}
	if got := dumpRecords(t, s); len(got) != 500 || got[1] != "k0001=5l" {
		t.Errorf("%d rows, %s", len(got), got[:2])
	}
	if _, err := fs.Stat("tables"); err == nil {
		t.Error("the folder of the new files is left behind")
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestFailedReplaceKeepsRecords(t *testing.T) {
	s, err := Open("db", Options{FS: vfs.NewMem(), Logger: quietLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	writeOldRecords(t, s, 300)
	before := dumpRecords(t, s)
	for wantErr, fill := range map[string]func(func(k, v []byte) error) error{
		"the rows end too early": func(put func(k, v []byte) error) error {
			return errors.Join(fillNew(put), errors.New("the rows end too early"))
		},
		`record "a" does not sort after record "k0998"`: func(put func(k, v []byte) error) error {
			return errors.Join(fillNew(put), put([]byte("a"), nil))
		},
	} {
		if err := s.Replace("tables", fill); err == nil || !strings.Contains(err.Error(), wantErr) {
			t.Errorf("%v; want %s", err, wantErr)
		}
		if got := dumpRecords(t, s); fmt.Sprint(got) != fmt.Sprint(before) {
			t.Errorf("%d rows after %s, %d before", len(got), wantErr, len(before))
		}
	}
}

// A crash at any point during Replace leaves either the old records or the new ones, and always the new ones once
// Replace has returned.
func TestPowerCutDuringReplace(t *testing.T) {
	for cut := int64(1); ; cut++ {
		disk := crashfs.New()
		var crashed atomic.Pointer[crashfs.FS]
		crash := func() {
			crashed.Store(disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(uint64(cut), 1))}))
		}
		counting := &countingFS{FS: disk, onTrigger: crash}
		s, err := Open("db", Options{FS: counting, Logger: quietLogger{}, CacheBytes: 1 << 20, MemTableBytes: 1 << 18})
		if err != nil {
			t.Fatal(err)
		}
		writeOldRecords(t, s, 10)
		if err := s.Flush(); err != nil {
			t.Fatal(err)
		}
		before := fmt.Sprint(dumpRecords(t, s))
		b := s.Begin() // still only in the memtable when Replace runs
		b.Set([]byte("k0002"), []byte("more"))
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		updated := fmt.Sprint(dumpRecords(t, s))
		counting.triggerAfter(cut)
		if err := s.Replace("tables", fillN(20)); err != nil {
			t.Fatal(err)
		}
		counting.cancelTrigger()
		done := crashed.Load() == nil
		if done {
			crash()
		}
		current := fmt.Sprint(dumpRecords(t, s))
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s, err = Open("db", Options{FS: crashed.Load(), Logger: quietLogger{}, MustExist: true, CacheBytes: 1 << 20, MemTableBytes: 1 << 18})
		if err != nil {
			t.Fatalf("cut at change %d: %v", cut, err)
		}
		if got := fmt.Sprint(dumpRecords(t, s)); got != current && (done || got != before && got != updated) {
			t.Errorf("cut at change %d: neither the old rows nor the new ones", cut)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if done {
			if cut < 8 {
				t.Errorf("only %d changes of the disk were seen", cut)
			}
			return
		}
	}
}

func TestLengthsOfLargeValuesAreKnownWithoutReadingThem(t *testing.T) {
	fs := newPopulatedFS(t)
	s, err := Open("db", Options{FS: fs, Logger: quietLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	b := s.Begin()
	b.Set([]byte("large/0001"), bytes.Repeat([]byte("m"), 4000)) // stays in the memtable
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	sn := s.Snapshot()
	defer sn.Close()
	read := Metrics(s).FileCache.BlobFileCount
	var serr error
	total, short := 0, 0
	for _, v := range sn.ScanSizes(firstKey, endKey, 100, &serr) {
		total += v.Len
		if v.Bytes != nil {
			short++
		}
	}
	if serr != nil || total != 2000*100+49*20_000+4000 || short != 2000 {
		t.Errorf("%d bytes, %d of the values short, %v", total, short, serr)
	}
	if current := Metrics(s).FileCache.BlobFileCount; current != read {
		t.Errorf("%d files of large values were opened for it", current-read)
	}
}

type quietLogger struct{}

func (quietLogger) Infof(string, ...any)         {}
func (quietLogger) Errorf(string, ...any)        {}
func (quietLogger) Fatalf(f string, args ...any) { panic(fmt.Sprintf(f, args...)) }

// countingFS counts the operations that modify the disk, and calls onTrigger before a chosen one.
type countingFS struct {
	vfs.FS
	onTrigger func()

	mu        sync.Mutex // held during onTrigger
	remaining int64
}

// triggerAfter chooses the nth operation from now.
func (c *countingFS) triggerAfter(n int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remaining = n
}

// cancelTrigger prevents a call of onTrigger, or waits for one that a compaction has begun.
func (c *countingFS) cancelTrigger() { c.triggerAfter(0) }

func (c *countingFS) countOp() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.remaining--; c.remaining == 0 {
		c.onTrigger()
	}
}

func (c *countingFS) Create(name string, cat vfs.DiskWriteCategory) (vfs.File, error) {
	c.countOp()
	f, err := c.FS.Create(name, cat)
	return &countingFile{f, c}, err
}

func (c *countingFS) Link(from, to string) error {
	c.countOp()
	return c.FS.Link(from, to)
}

func (c *countingFS) Remove(name string) error {
	c.countOp()
	return c.FS.Remove(name)
}

type countingFile struct {
	vfs.File
	c *countingFS
}

func (f *countingFile) Write(p []byte) (int, error) {
	f.c.countOp()
	return f.File.Write(p)
}

func (f *countingFile) Sync() error {
	f.c.countOp()
	return f.File.Sync()
}

// A node serves SMTP clients while it installs another node's state. A record that exists before and after must be
// visible throughout, or a customer's domain would briefly be unknown.
func TestRecordsStayVisibleDuringReplace(t *testing.T) {
	key := []byte("k0002")
	for name, lookup := range map[string]func(*Store) (bool, error){
		"Get":  func(s *Store) (bool, error) { v, err := s.Get(key); return v != nil, err },
		"Last": func(s *Store) (bool, error) { k, _, err := s.Last(firstKey, endKey); return k != nil, err },
		"Scan": func(s *Store) (found bool, err error) {
			for range s.Scan(key, endKey, &err) {
				found = true
			}
			return found, err
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := Open("db", Options{FS: vfs.NewMem(), Logger: quietLogger{}, CacheBytes: 1 << 20, MemTableBytes: 1 << 18})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			writeOldRecords(t, s, 3)
			var stop atomic.Bool
			var readers sync.WaitGroup
			for range 4 {
				readers.Go(func() {
					for ; !stop.Load(); runtime.Gosched() {
						if found, err := lookup(s); !found || err != nil {
							t.Errorf("the row is gone; error %v", err)
							return
						}
					}
				})
			}
			for i := 0; i < 40 && !t.Failed(); i++ {
				if err := s.Replace("tables", fillN(5)); err != nil {
					t.Error(err)
				}
			}
			stop.Store(true)
			readers.Wait()
		})
	}
}
