package atrest

import (
	"math/rand/v2"
	"path"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
)

// TempFS wraps fsys so that files created in dir are encrypted while there is a current data key. Each file gets a
// key that is never stored, so it is readable only through the handle that Create returns.
func (k *Keys) TempFS(fsys host.FS, dir string) host.FS { return tempFS{fsys, k, path.Clean(dir)} }

// tempFS is the file system that Keys.TempFS returns.
type tempFS struct {
	host.FS
	keys *Keys
	dir  string
}

// Create implements vfs.FS.
func (s tempFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if s.keys.Current() == 0 || path.Dir(name) != s.dir {
		return s.FS.Create(name, c)
	}
	var seed [keyBytes]byte
	s.keys.FillRandom(seed[:])
	ephemeral := New(rand.New(rand.NewChaCha8(seed)))
	ephemeral.Rotate()
	return ephemeral.WrapFS(s.FS).Create(name, c)
}
