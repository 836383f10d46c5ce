package kv

import (
	"errors"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// preallocFS preallocates space for the final write of each blob file, if the file system supports it. If the disk
// fills up earlier, pebble abandons the file and retries later. But if the final write fails, pebble 2.1.7 panics
// (fileBufferedWritable.Finish clears the file, and Abort closes it again).
//
// One file in 4096 ends with a full-size write. That write preallocates more space, and so can still fail.
type preallocFS struct{ vfs.FS }

// maxFinalWrite is the maximum size of the write with which pebble finishes a file. It is the buffer size of a
// bufio.Writer. All earlier writes are at least this large.
const maxFinalWrite = 4096

// maxSpareBytes limits the space that a blob file preallocates beyond what its next writes need.
const maxSpareBytes = 512 << 10

// Create implements vfs.FS.
func (p preallocFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := p.FS.Create(name, c)
	if err != nil || !strings.HasSuffix(name, ".blob") {
		return f, err
	}
	bf := &blobFile{File: f}
	if err := bf.reserve(maxFinalWrite); err != nil {
		return nil, errors.Join(err, f.Close(), p.Remove(name))
	}
	return bf, nil
}

// Unwrap implements vfs.FS.
func (p preallocFS) Unwrap() vfs.FS { return p.FS }

// blobFile is a blob file that is being written, with space preallocated for its final write.
type blobFile struct {
	vfs.File
	size, reserved int64
}

// Write implements vfs.File.
func (f *blobFile) Write(p []byte) (int, error) {
	if len(p) >= maxFinalWrite {
		if err := f.reserve(int64(len(p)) + maxFinalWrite); err != nil {
			return 0, err
		}
	}
	n, err := f.File.Write(p)
	f.size += int64(n)
	return n, err
}

// reserve preallocates the given number of bytes after the data written so far. It fails only for lack of space,
// not if preallocation is unsupported.
func (f *blobFile) reserve(bytes int64) error {
	end := f.size + bytes
	if end <= f.reserved {
		return nil
	}
	// The spare space saves a system call for most blocks. Any of it that remains unused stays allocated.
	end += min(f.size/16, maxSpareBytes)
	err := f.Preallocate(f.reserved, end-f.reserved)
	for errors.Is(err, syscall.EINTR) {
		err = f.Preallocate(f.reserved, end-f.reserved)
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return err
	}
	f.reserved = end
	return nil
}
