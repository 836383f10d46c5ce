package kv

import (
	"errors"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// preallocFS is a file system on which a file of large values that was written can also be finished.
// Where the disk is full before, pebble gives the file up and tries again later; where its last
// piece finds no room, pebble 2.1.7 panics (fileBufferedWritable.Finish forgets the file, and
// Abort closes it once more). So there is room kept for that piece, where the file system can. One
// file in 4096 ends with a full piece, which asks for more and may not get it.
type preallocFS struct{ vfs.FS }

// maxFinalWrite is what pebble has not written yet when it finishes a file, at most: the buffer of a
// bufio.Writer. What it writes before comes in pieces that are no smaller.
const maxFinalWrite = 4096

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

// blobFile is a file of large values while it is written.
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

// reserve keeps room for the next bytes, where the file system can.
func (f *blobFile) reserve(bytes int64) error {
	end := f.size + bytes
	if end <= f.reserved {
		return nil
	}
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
