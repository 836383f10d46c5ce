package host

import (
	"io/fs"
	"syscall"
)

// AllocatedSize returns the disk space that a file uses, in bytes. It exceeds the size of a preallocated file, such
// as a Raft log segment.
func AllocatedSize(f fs.FileInfo) int64 {
	if st, ok := f.Sys().(*syscall.Stat_t); ok {
		return st.Blocks * 512
	}
	return f.Size()
}
