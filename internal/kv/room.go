package kv

import (
	"errors"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// roomy is a file system on which a file of large values that was written can also be finished.
// Where the disk is full before, pebble gives the file up and tries again later; where its last
// piece finds no room, pebble 2.1.7 panics (fileBufferedWritable.Finish forgets the file, and
// Abort closes it once more). So there is room kept for that piece, where the file system can. One
// file in 4096 ends with a full piece, which asks for more and may not get it.
type roomy struct{ vfs.FS }

// lastPiece is what pebble has not written yet when it finishes a file, at most: the buffer of a
// bufio.Writer. What it writes before comes in pieces that are no smaller.
const lastPiece = 4096

// Create implements vfs.FS.
func (r roomy) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := r.FS.Create(name, c)
	if err != nil || !strings.HasSuffix(name, ".blob") {
		return f, err
	}
	v := &valueFile{File: f}
	if err := v.keep(lastPiece); err != nil {
		return nil, errors.Join(err, f.Close(), r.Remove(name))
	}
	return v, nil
}

// Unwrap implements vfs.FS.
func (r roomy) Unwrap() vfs.FS { return r.FS }

// valueFile is a file of large values while it is written.
type valueFile struct {
	vfs.File
	size, kept int64
}

// Write implements vfs.File.
func (f *valueFile) Write(p []byte) (int, error) {
	if len(p) >= lastPiece {
		if err := f.keep(int64(len(p)) + lastPiece); err != nil {
			return 0, err
		}
	}
	n, err := f.File.Write(p)
	f.size += int64(n)
	return n, err
}

// keep keeps room for the next bytes, where the file system can.
func (f *valueFile) keep(bytes int64) error {
	end := f.size + bytes
	if end <= f.kept {
		return nil
	}
	err := f.Preallocate(f.kept, end-f.kept)
	for errors.Is(err, syscall.EINTR) {
		err = f.Preallocate(f.kept, end-f.kept)
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return err
	}
	f.kept = end
	return nil
}
