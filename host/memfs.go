package host

import (
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// MemFS adapts an in-memory Pebble file system to FS, for tests and simulations. It does not count inodes, and its
// Watch never reports a change.
func MemFS(fs vfs.FS) FS { return memFS{fs} }

type memFS struct{ vfs.FS }

var _ FS = memFS{}

func (memFS) InodesFree(string) (free, total uint64, err error) { return 0, 0, nil }

func (m memFS) OpenRegular(name string) (io.ReadCloser, error) {
	if info, err := m.Stat(name); err == nil && !info.Mode().IsRegular() {
		return nil, ErrNotRegular
	}
	return m.Open(name)
}

func (memFS) Chmod(string, uint32) error { return nil }

func (memFS) Watch(string) (<-chan struct{}, io.Closer, error) {
	return make(chan struct{}), io.NopCloser(nil), nil
}
