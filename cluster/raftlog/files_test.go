package raftlog

import (
	"bytes"
	"errors"
	"syscall"
	"testing"

	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// fewFS has no descriptor for the second opening of a new segment, once.
type fewFS struct {
	host.FS
	opened int
}

func (f *fewFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	if f.opened++; f.opened == 2 {
		return nil, syscall.EMFILE
	}
	return f.FS.OpenReadWrite(name, c, o...)
}

// What waits for room or a descriptor begins the segment again from nothing.
func TestASegmentThatCouldNotBeBegunCanBeBegunAgain(t *testing.T) {
	disk := vfs.NewMem()
	if err := disk.MkdirAll("log", 0o700); err != nil {
		t.Fatal(err)
	}
	files := walFS{&fewFS{FS: host.MemFS(disk)}, MaxSegment, nil}
	if _, err := files.Create("log", "1.wal", 64<<10); !errors.Is(err, syscall.EMFILE) {
		t.Fatal(err)
	}
	f, err := files.Create("log", "1.wal", 64<<10)
	if err != nil {
		t.Fatalf("after descriptors are there again: %v", err)
	}
	if err := f.Close(); err != nil {
		t.Error(err)
	}
}

// plainFS cannot set room aside, and has no more while it is full.
type plainFS struct {
	host.FS
	full bool
}

func (f *plainFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.OpenReadWrite(name, c, o...)
	return &plainFile{file, f}, err
}

type plainFile struct {
	vfs.File
	fs *plainFS
}

func (f *plainFile) Preallocate(int64, int64) error { return syscall.EOPNOTSUPP }

func (f *plainFile) WriteAt(p []byte, off int64) (int, error) {
	if f.fs.full {
		return 0, syscall.ENOSPC
	}
	return f.File.WriteAt(p, off)
}

func TestAFileSystemThatCannotSetRoomAsideIsFilledWithZeros(t *testing.T) {
	disk := &plainFS{FS: host.MemFS(vfs.NewMem())}
	f, err := walFS{fs: disk}.Create("", "1"+Suffix, 3<<20+17)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("entry"), 0); err != nil {
		t.Fatal(err)
	}
	f.Close()
	disk.full = true // what it has it keeps
	g, err := walFS{fs: disk, segment: 3<<20 + 17}.OpenWriter("", "1"+Suffix)
	if err != nil {
		t.Fatal(err)
	}
	all := make([]byte, 3<<20+17)
	if _, err := g.ReadAt(all, 0); err != nil || !bytes.Equal(all, append([]byte("entry"), make([]byte, len(all)-5)...)) {
		t.Fatalf("%v, begins with %q", err, all[:8])
	}
}
