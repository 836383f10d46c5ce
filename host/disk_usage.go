package host

import (
	"io/fs"
	"syscall"
)

// AllocatedSize is how much room a file takes: more than its size where that was set aside for it, as for a log.
func AllocatedSize(f fs.FileInfo) int64 {
	if st, ok := f.Sys().(*syscall.Stat_t); ok {
		return st.Blocks * 512
	}
	return f.Size()
}
