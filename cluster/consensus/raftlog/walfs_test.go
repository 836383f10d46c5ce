package raftlog

import (
	"bytes"
	"errors"
	"syscall"
	"testing"

	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// fdLimitFS fails the second OpenReadWrite call with EMFILE.
type fdLimitFS struct {
	host.FS
	opened int
}

func (f *fdLimitFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	if f.opened++; f.opened == 2 {
		return nil, syscall.EMFILE
	}
	return f.FS.OpenReadWrite(name, c, o...)
}

// A retry after running out of disk space or file descriptors must be able to create the segment from scratch.
func TestASegmentThatCouldNotBeBegunCanBeBegunAgain(t *testing.T) {
	disk := vfs.NewMem()
	if err := disk.MkdirAll("log", 0o700); err != nil {
		t.Fatal(err)
	}
	fsys := walFS{&fdLimitFS{FS: host.MemFS(disk)}, MaxSegmentBytes, nil}
	if _, err := fsys.Create("log", "1.wal", 64<<10); !errors.Is(err, syscall.EMFILE) {
		t.Fatal(err)
	}
	f, err := fsys.Create("log", "1.wal", 64<<10)
	if err != nil {
		t.Fatalf("after descriptors are there again: %v", err)
	}
	if err := f.Close(); err != nil {
		t.Error(err)
	}
}

// noPreallocFS does not support preallocation, and fails writes with ENOSPC while full is set.
type noPreallocFS struct {
	host.FS
	full bool
}

func (f *noPreallocFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.OpenReadWrite(name, c, o...)
	return &noPreallocFile{file, f}, err
}

type noPreallocFile struct {
	vfs.File
	fs *noPreallocFS
}

func (f *noPreallocFile) Preallocate(int64, int64) error { return syscall.EOPNOTSUPP }

func (f *noPreallocFile) WriteAt(p []byte, off int64) (int, error) {
	if f.fs.full {
		return 0, syscall.ENOSPC
	}
	return f.File.WriteAt(p, off)
}

func TestSegmentIsZeroFilledWithoutPreallocation(t *testing.T) {
	disk := &noPreallocFS{FS: host.MemFS(vfs.NewMem())}
	f, err := walFS{fs: disk}.Create("", "1"+Suffix, 3<<20+17)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("entry"), 0); err != nil {
		t.Fatal(err)
	}
	f.Close()
	disk.full = true // reopening must need no new space and keep the contents
	g, err := walFS{fs: disk, segmentBytes: 3<<20 + 17}.OpenWriter("", "1"+Suffix)
	if err != nil {
		t.Fatal(err)
	}
	all := make([]byte, 3<<20+17)
	if _, err := g.ReadAt(all, 0); err != nil || !bytes.Equal(all, append([]byte("entry"), make([]byte, len(all)-5)...)) {
		t.Fatalf("%v, begins with %q", err, all[:8])
	}
}
