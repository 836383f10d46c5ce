package kv

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"syscall"
	"testing"

	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// limitedFS simulates a disk with limited free space. Writes and preallocations use space, and removing a file
// frees it.
type limitedFS struct {
	vfs.FS
	mu        sync.Mutex // guards the following fields
	free      int64
	allocated map[string]int64
	failures  int // writes and preallocations that failed for lack of space
}

func (l *limitedFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := l.FS.Create(name, c)
	return &limitedFile{File: f, disk: l, name: name}, err
}

func (l *limitedFS) Remove(name string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.free += l.allocated[name]
	delete(l.allocated, name)
	return l.FS.Remove(name)
}

// allocate extends a file's allocation to end bytes, or returns ENOSPC.
func (l *limitedFS) allocate(name string, end int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	needed := max(0, end-l.allocated[name])
	if needed > l.free {
		if l.failures++; l.failures == 3 {
			l.free = 1 << 40 // simulate an operator freeing space
		}
		return syscall.ENOSPC
	}
	l.free -= needed
	l.allocated[name] += needed
	return nil
}

type limitedFile struct {
	vfs.File
	disk *limitedFS
	name string
	size int64
}

func (f *limitedFile) Preallocate(off, length int64) error {
	return f.disk.allocate(f.name, off+length)
}

func (f *limitedFile) Write(p []byte) (int, error) {
	// Manifest writes never fail here, because that would rightly stop the node.
	if err := f.disk.allocate(f.name, f.size+int64(len(p))); err != nil && (strings.HasSuffix(f.name, ".blob") || strings.HasSuffix(f.name, ".sst")) {
		return 0, err
	}
	n, err := f.File.Write(p)
	f.size += int64(n)
	return n, err
}

// If the disk fills up at any point during a flush, the database waits for free space and loses nothing.
func TestAFullDiskIsWaitedFor(t *testing.T) {
	tier.LongUnderRace(t)
	fullRuns := 0
	for i := range 200 {
		r := rand.New(rand.NewPCG(1, uint64(i)))
		disk := &limitedFS{FS: vfs.NewMem(), free: 1 << 40, allocated: map[string]int64{}}
		s, err := Open("db", Options{FS: disk, Logger: quietLogger{}})
		if err != nil {
			t.Fatal(err)
		}
		want := map[string]string{}
		b := s.Begin()
		for j := range 1 + r.IntN(20) {
			k, v := fmt.Sprintf("row%d", j), make([]byte, r.IntN(8000))
			rand.NewChaCha8([32]byte{byte(j)}).Read(v) // incompressible
			if err := b.Set([]byte(k), v); err != nil {
				t.Fatal(err)
			}
			want[k] = string(v)
		}
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		disk.mu.Lock()
		disk.free = r.Int64N(80_000)
		disk.mu.Unlock()
		if err := s.Flush(); err != nil {
			t.Fatal(err)
		}
		for k, v := range want {
			if got, err := s.Get([]byte(k)); err != nil || string(got) != v {
				t.Fatalf("%s has %d bytes instead of %d: %v", k, len(got), len(v), err)
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if disk.failures > 0 {
			fullRuns++
		}
	}
	if fullRuns < 20 {
		t.Errorf("the disk was full in %d cases of 200", fullRuns)
	}
}
