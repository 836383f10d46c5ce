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

// narrow is a disk with little room: what a file writes, or asks to have kept for it, takes some
// of it, and comes back when the file is removed.
type narrow struct {
	vfs.FS
	mu    sync.Mutex // guards the rest
	free  int64
	taken map[string]int64
	full  int // writes and requests that found no room
}

func (n *narrow) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := n.FS.Create(name, c)
	return &narrowFile{File: f, disk: n, name: name}, err
}

func (n *narrow) Remove(name string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.free += n.taken[name]
	delete(n.taken, name)
	return n.FS.Remove(name)
}

// take makes a file as long as end, if there is room.
func (n *narrow) take(name string, end int64) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	more := max(0, end-n.taken[name])
	if more > n.free {
		if n.full++; n.full == 3 {
			n.free = 1 << 40 // somebody has made room
		}
		return syscall.ENOSPC
	}
	n.free -= more
	n.taken[name] += more
	return nil
}

type narrowFile struct {
	vfs.File
	disk *narrow
	name string
	size int64
}

func (f *narrowFile) Preallocate(off, length int64) error { return f.disk.take(f.name, off+length) }

func (f *narrowFile) Write(p []byte) (int, error) {
	// The list of files has room: without it the node would stop, as it should.
	if err := f.disk.take(f.name, f.size+int64(len(p))); err != nil && (strings.HasSuffix(f.name, ".blob") || strings.HasSuffix(f.name, ".sst")) {
		return 0, err
	}
	n, err := f.File.Write(p)
	f.size += int64(n)
	return n, err
}

// Wherever in its files the disk becomes full, the database waits for room and has lost nothing.
func TestAFullDiskIsWaitedFor(t *testing.T) {
	tier.LongUnderRace(t)
	found := 0
	for i := range 200 {
		r := rand.New(rand.NewPCG(1, uint64(i)))
		disk := &narrow{FS: vfs.NewMem(), free: 1 << 40, taken: map[string]int64{}}
		s, err := Open("db", Options{FS: disk, Logger: quiet{}})
		if err != nil {
			t.Fatal(err)
		}
		want := map[string]string{}
		b := s.Begin()
		for j := range 1 + r.IntN(20) {
			k, v := fmt.Sprintf("row%d", j), make([]byte, r.IntN(8000))
			rand.NewChaCha8([32]byte{byte(j)}).Read(v) // it does not compress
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
		if disk.full > 0 {
			found++
		}
	}
	if found < 20 {
		t.Errorf("the disk was full in %d cases of 200", found)
	}
}
